# shellcheck shell=bash disable=SC2034  # for the scripts that read this file
# Finds the oldest and the newest supported JDK.
oldest_java=17 newest_java=25

feature_of() { sed -n 's/^JAVA_VERSION="\([0-9]*\).*/\1/p' "$1/release" 2>/dev/null; }

# find_jdk VARIABLE VERSION: prints the home that the variable names, or else that of an installed JDK of this version, if any.
find_jdk() {
    local named=${!1:-} home
    if [ -n "$named" ]; then
        [ -x "$named/bin/javac" ] || { echo "$1 must be the home directory of a JDK, but $named has no bin/javac." >&2 && return 1; }
        echo "$named"
        return
    fi
    for home in "${JAVA_HOME:-}" /usr/lib/jvm/* /opt/java/* /Library/Java/JavaVirtualMachines/*/Contents/Home \
        "$HOME"/.sdkman/candidates/java/* "$HOME"/.jdks/* "$PWD"/target/jdk-*/lib/jvm; do
        if [ -x "$home/bin/javac" ] && [ "$(feature_of "$home")" = "$2" ]; then
            echo "$home"
            return
        fi
    done
}
