# shellcheck shell=bash disable=SC2034  # for the scripts that read this one, in the root of the checkout
# Cargo's options for builds with a compiler profile, see dev/profile.sh. A profile knows functions by their names, and these depend on the
# compiler, on whether a target is named, and on Cargo's profile. So the build that counts and those that use the counts must agree in all that.
host=$(rustc -vV | sed -n 's/^host: //p')
profdata=$PWD/target/quorate.profdata
# cargo-zigbuild would turn off the last of these, which Cargo then counts into the names (`compute_metadata`).
alike=(--config profile.release.debug=0 --config "profile.release.strip='none'" --config target-applies-to-host=true)
# Code that has changed since does not match the profile and is built without it. That is fine, so the warning is off.
by_profile=(--config "target.$host.rustflags=['''-Cprofile-use=$profdata''', '-Cllvm-args=-no-pgo-warn-mismatch']")

# fits FOLDER: whether the profile has names of the engine that was last built there. The compiler says nothing if it has none.
fits() {
    local engine='' library
    for library in "$1"/build/quorate-engine/*/out/libquorate_engine-*.rlib; do
        [ "$engine" -nt "$library" ] || engine=$library
    done
    # Every mangled name has the crate's hash, which is what differs between such builds.
    LC_ALL=C grep -aqFf <(LC_ALL=C grep -aoE 'Cs[0-9A-Za-z]{1,11}_14quorate_engine' "$profdata" | sort -u) "$engine"
}
