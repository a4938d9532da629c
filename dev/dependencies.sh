#!/usr/bin/env bash
# Reports newer versions of the dependencies, and security advisories for the Rust crates. Changes no file.
# A source that is out of reach is reported as "not checked". Exits with 1 only if an advisory reports a vulnerability.
# QUORATE_ADVISORIES may name a copy of the RustSec database, which is then not downloaded.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

not_checked() {
    echo "not checked: $1"
    [ ! -s "$work/log" ] || tail -n 3 "$work/log"
}

crates() {
    cargo update --dry-run --verbose >"$work/log" 2>&1 || { not_checked "newer crates"; return; }
    grep -E '^ *(Updating|Unchanged) [^ ]+ v' "$work/log" || echo "All crates are up to date."
}

# Prints "GROUP ARTIFACT VERSION" for the jars that Leiningen's files and the poms name.
jars_in_use() {
    grep -ohE '\[[a-zA-Z][a-zA-Z0-9./-]* "[0-9][^"]*"' project.clj clj/*/artifact.edn dev/lein/notices.clj | tr -d '["' |
        while read -r name version; do echo "${name%/*} ${name#*/} $version"; done
    local name='<groupId>([^<]*)</groupId><artifactId>([^<]*)</artifactId><version>([0-9][^<]*)<'
    git ls-files -z '*pom.xml' | xargs -0 cat | tr -d ' \n' |
        sed 's|<plugin><artifactId>|<plugin><groupId>org.apache.maven.plugins</groupId><artifactId>|g' |
        grep -oE "<(dependency|parent|plugin)>$name" | sed -E "s|.*$name|\1 \2 \3|" | grep -v '^quorate '
}

jars() {
    dev/require.sh maven 2>"$work/log" || { not_checked "newer jars"; return; }
    {
        echo '<project><modelVersion>4.0.0</modelVersion><groupId>quorate</groupId><artifactId>report</artifactId>'
        echo '<version>0</version><dependencies>'
        # The oldest version of each.
        jars_in_use | sort -V | awk '!seen[$1, $2]++' | while read -r group artifact version; do
            echo "<dependency><groupId>$group</groupId><artifactId>$artifact</artifactId>"
            echo "<version>$version</version></dependency>"
        done
        echo '</dependencies></project>'
    } >"$work/pom.xml"
    mvn -B -f "$work/pom.xml" org.codehaus.mojo:versions-maven-plugin:2.26.0:display-dependency-updates \
        '-Dmaven.version.ignore=(?i).*(alpha|beta|rc|-M)[.-]?[0-9]*,[0-9]{8}.*' \
        -Dversions.outputLineWidth=120 >"$work/log" 2>&1 ||
        { not_checked "newer jars"; return; }
    sed -n 's/^\[INFO\] *\(.* -> .*\)/\1/p' "$work/log" | grep . || echo "All jars on Maven Central are up to date."
}

advisories() {
    : >"$work/log"
    cargo audit --version >/dev/null 2>&1 || { not_checked "advisories; install cargo-audit"; return; }
    local database=()
    [ -z "${QUORATE_ADVISORIES:-}" ] || database=(--db "$QUORATE_ADVISORIES" --no-fetch --stale)
    # ARCHITECTURE.md says why this one does not affect us.
    timeout 300 cargo audit --color never --ignore RUSTSEC-2024-0437 "${database[@]}" >"$work/log" 2>&1
    local status=$?
    grep -q 'Loaded [1-9][0-9]* security advisories' "$work/log" || { not_checked "advisories"; return; }
    cat "$work/log"
    [ $status -eq 0 ]
}

crates
jars
advisories
