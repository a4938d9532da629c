# shellcheck shell=bash
# Finds earlier releases in the git history. Source it at the root of the repository.

# Prints "NUMBER COMMIT" for each release in tests/released/README.md.
releases() {
    awk '$1 == "|" && $2 ~ /^[0-9]+\.[0-9]+\.[0-9]+$/ { print $2, $4 }' tests/released/README.md
}

# Prints the number of the release whose programs and servers must keep working.
last_release() {
    releases | awk 'END { print $1 }'
}

# commit_of RELEASE: prints the commit of RELEASE, which is a number or a commit.
commit_of() {
    local listed
    listed=$(releases | awk -v release="$1" '$1 == release { print $2 }')
    git rev-parse --verify --quiet "${listed:-$1}^{commit}" || {
        echo "This repository has no release or commit $1. Name one listed in tests/released/README.md," \
            "and use a clone with the full history (git fetch --unshallow)." >&2
        return 2
    }
}
