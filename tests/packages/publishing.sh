# shellcheck shell=bash disable=SC2154  # run.sh sets the variables
# The part of run.sh that tests what docs/publishing.md describes: the bundle, and the licence notices.

group=org.example.tools
repository=$work/bundle/org/example/tools
passphrase="throwaway passphrase $RANDOM"

# Describes a release with a throwaway key, for the rest of the current check.
as_publisher() {
    export GNUPGHOME=$work/gnupg QUORATE_PASSPHRASE_FILE=$work/passphrase QUORATE_SIGNING_KEY=releases@example.org \
        QUORATE_GROUP=$group QUORATE_URL='https://example.org/?project=quorate&page=1' QUORATE_SCM=https://example.org/quorate.git \
        QUORATE_DEVELOPERS='Release team <releases@example.org>; Support, R&D <support@example.org>' QUORATE_PARTIAL=1
    unset PLATFORMS PROFILE
    trap 'gpgconf --homedir "$work/gnupg" --kill gpg-agent' EXIT
    [ ! -d "$GNUPGHOME" ] || return 0
    mkdir -m 700 "$GNUPGHOME"
    echo "$passphrase" >"$QUORATE_PASSPHRASE_FILE"
    gpg --batch --pinentry-mode loopback --passphrase-file "$QUORATE_PASSPHRASE_FILE" \
        --quick-generate-key "Throwaway <$QUORATE_SIGNING_KEY>" ed25519 sign 1d
}

# no_bundle WORDS VARIABLE=VALUE...: with these changes, the script refuses in these words, before it builds anything.
no_bundle() {
    local status=0
    env "${@:2}" dev/bundle.sh "$work/refused.zip" >"$work/said" 2>&1 || status=$?
    cat "$work/said"
    [ $status = 2 ]
    grep -q -- "$1" "$work/said"
    [ ! -e "$work/refused.zip" ]
    if grep -E 'Wrote|hunter2' "$work/said"; then return 1; fi
}

bundle_refusals() {
    as_publisher
    local name
    for name in QUORATE_{GROUP,URL,SCM,DEVELOPERS,SIGNING_KEY}; do no_bundle "^Set $name to" "$name="; done
    no_bundle '^QUORATE_GROUP must be' QUORATE_GROUP=quorate
    no_bundle '^QUORATE_SCM must be' QUORATE_SCM=https://user:hunter2@example.org/quorate.git
    no_bundle '^QUORATE_DEVELOPERS must be' QUORATE_DEVELOPERS=releases@example.org
    no_bundle 'this platform only' QUORATE_PARTIAL=
    no_bundle 'lack linux-aarch64 macos-x86_64 windows-x86_64\.' QUORATE_PARTIAL= PLATFORMS='linux-x86_64 macos-aarch64'
    no_bundle '^Unset PROFILE' PROFILE=quick
    no_bundle '^QUORATE_PASSPHRASE_FILE must' QUORATE_PASSPHRASE_FILE=hunter2
    no_bundle 'could not sign' QUORATE_SIGNING_KEY=support@example.org
    echo hunter2 >"$work/wrong"
    no_bundle 'could not sign' QUORATE_PASSPHRASE_FILE="$work/wrong"
}

bundle_is_built() {
    as_publisher
    # The trace shows the arguments of every command.
    bash -x dev/bundle.sh "$work/bundle.zip" 2>&1 | tee "$work/said"
    if grep -F "$passphrase" "$work/said"; then return 1; fi
    mkdir "$work/bundle"
    (cd "$work/bundle" && jar --extract --file ../bundle.zip)
}

artifact_names() {
    printf '%s\n' quorate{,-server,-fluree}
    find "$root/clj" -name artifact.edn -exec sed -n 's/.*:name  *"\([^"]*\)".*/\1/p' {} +
}

bundle_is_complete_and_signed() {
    as_publisher
    local name file
    for name in $(artifact_names); do
        printf '%s\n' "$repository/$name/$version/$name-$version"{.pom,.jar,-sources.jar,-javadoc.jar}{,.asc,.md5,.sha1}
    done | sort | diff - <(find "$work/bundle" -type f | sort)
    for file in "$repository"/*/*/*.{jar,pom}; do
        grep -qx -- '-----BEGIN PGP SIGNATURE-----' "$file.asc"
        gpg --verify "$file.asc" "$file"
        echo "$(cat "$file.md5")  $file" | md5sum --check
        echo "$(cat "$file.sha1")  $file" | sha1sum --check
    done
}

bundle_has_valid_poms() {
    as_publisher
    # shellcheck disable=SC2046  # a list of names
    python3 "$root/tests/packages/check_poms.py" "$repository" "$version" $(artifact_names)
}

# Maven verifies the checksums, and must find the group's other artifacts in the bundle.
maven_runs_the_bundle() {
    rm -rf "$m2/org/example"
    maven_project from-bundle ""
    sed -i "s,<url>file://$published</url>,<url>file://$work/bundle</url><releases><checksumPolicy>fail</checksumPolicy></releases>,
            s,<groupId>quorate</groupId><artifactId>quorate<,<groupId>$group</groupId><artifactId>quorate-server<," pom.xml
    maven_build compile dependency:build-classpath -Dmdep.outputFile=path
    grep "/org/example/tools/quorate/$version/" path
    stored env -u QUORATE_LIBRARY java -cp "target/classes:$(cat path)" app.FirstUse
}

## Licence notices

notices_name_the_crates() {
    here native-notices
    jar --extract --file "$jar" META-INF/licenses
    local file=META-INF/licenses/quorate-native.txt crates
    crates=$(cd "$root" && cargo tree --locked -p quorate-bridge -e normal,no-proc-macro --target all --prefix none)
    comm -23 <(sed -n '/^quorate-/d; s/^\([^ ]*\) v\([^ ]*\).*/\1 \2/p' <<<"$crates" | sort -u) <(sort -u $file) | diff /dev/null -
    grep '^The Rust standard library' $file
    grep 'END OF TERMS AND CONDITIONS' $file
    # From C code inside a crate: LZ4.
    grep 'Copyright (c) .* Yann Collet' $file
    if [ "$(jar --list --file "$jar" | grep -c '^native/windows')" -gt 0 ]; then grep '^The MinGW-w64 runtime' $file; fi
}

notices_name_the_jars() {
    here server-notices
    tar -xzf "$root/target/quorate-$version.tar.gz" --strip-components=1
    jar --extract --file lib/quorate-server.jar META-INF
    diff -r licenses META-INF/licenses
    cmp LICENSE META-INF/LICENSE
    grep '^openraft ' licenses/quorate-native.txt
    local folder
    for folder in META-INF/maven/*/*; do
        folder=${folder#META-INF/maven/}
        [ "$folder" = quorate/quorate ] || grep "^${folder/\//:} " licenses/quorate-server.txt
    done
    grep 'Copyright (c) .* Leon Sorokin' licenses/quorate-server.txt # uPlot
    grep 'Eclipse Public License - v 1.0' licenses/quorate-server.txt
}

# with_crate LINE: lists the licences of a library whose only dependency has this line in its manifest, and no licence file.
with_crate() {
    mkdir -p "$work"/crates/{bridge,other}/src
    touch "$work"/crates/{bridge,other}/src/lib.rs
    printf '[package]\nname = "other"\nversion = "1.0.0"\n%s\n' "$1" >"$work/crates/other/Cargo.toml"
    printf '[package]\nname = "quorate-bridge"\n[dependencies]\nother.path = "../other"\n' >"$work/crates/bridge/Cargo.toml"
    cargo generate-lockfile --offline --manifest-path "$work/crates/bridge/Cargo.toml"
    env -u PLATFORMS lein update-in : assoc :root "\"$work/crates/bridge\"" -- notices native >"$work/said" 2>&1
}

# crate_is_refused LINE WORDS
crate_is_refused() {
    if with_crate "$1"; then return 1; fi
    grep -F "other 1.0.0 $2" "$work/said"
}

bad_licences_fail_the_build() {
    with_crate 'license = "(GPL-3.0-only OR MIT) AND Apache-2.0"'
    crate_is_refused 'license = "(MIT OR Apache-2.0) AND GPL-3.0-only"' 'has the licence (MIT OR Apache-2.0) AND GPL-3.0-only'
    crate_is_refused '' 'states no licence'
    crate_is_refused 'license = "Zlib"' 'comes without its licence'
}

check "bundle: missing or wrong details are refused at once" bundle_refusals
check "bundle: it is built for another group, without showing the passphrase" bundle_is_built
check "bundle: it has exactly the files that Central requires, with valid signatures and checksums" bundle_is_complete_and_signed
check "bundle: its poms have what Central requires" bundle_has_valid_poms
check "bundle: an empty Maven project runs with it" maven_runs_the_bundle
check "notices: the library's jar names every linked crate" notices_name_the_crates
check "notices: the server's jar and archive name every jar, too" notices_name_the_jars
check "notices: an unknown or incompatible licence fails the build" bad_licences_fail_the_build
