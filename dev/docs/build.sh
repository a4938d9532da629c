#!/usr/bin/env bash
# Builds the manual as a site in target/site. Fails on a broken link or anchor, on a page that the navigation lacks,
# and on a fault in the Javadoc.
# QUORATE_CLASSPATH is the class path for the Javadoc; by default, Leiningen is asked for it.
set -euo pipefail
cd "$(dirname "$0")/../.."

venv=target/docs-venv
if ! cmp -s dev/docs/requirements.txt $venv/requirements.txt; then
    dev/require.sh python
    python3 -m venv --clear $venv
    $venv/bin/pip install --quiet --disable-pip-version-check --no-deps --requirement dev/docs/requirements.txt
    cp dev/docs/requirements.txt $venv/
fi

classpath=${QUORATE_CLASSPATH:-$(lein with-profile +dev,+test classpath | tail -n 1)}
# The libraries that the Spring Boot starter and the ShedLock provider are compiled against.
libraries=$(grep -ho '\[[a-z][^][ ]*/[^][ ]* "[^"]*"' clj/*/artifact.edn | awk '!seen[$1]++ { print $0 "]" }')
classpath+=:$(lein with-profile base update-in : assoc :dependencies "[$libraries]" -- classpath | tail -n 1)
mapfile -t sources < <(find clj/java/quorate/java clj/junit clj/*/java -name '*.java')
rm -rf target/site-javadoc
javadoc -quiet -Xdoclint:all -Werror -notimestamp --release 25 -encoding UTF-8 -windowtitle Quorate \
    -doctitle "Quorate's Java API" -header '<a href="{@docRoot}/../index.html">Manual</a>' \
    -sourcepath clj/java -cp "$classpath" -d target/site-javadoc "${sources[@]}"

# Not --quiet, which would also hide the warnings that --strict counts.
NO_MKDOCS_2_WARNING=1 PYTHONDONTWRITEBYTECODE=1 $venv/bin/mkdocs build --strict --config-file dev/docs/mkdocs.yml

echo "The manual has $(cat docs/*.md | wc -w) words outside docs/reference."
echo "To read and search it: python3 -m http.server --bind 127.0.0.1 --directory target/site"
