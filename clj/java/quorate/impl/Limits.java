// Generated; do not edit. To regenerate:
//   make generate
package quorate.impl;

/** The engine's limits. They are declared and documented in {@code native/base/src/limits.rs}. */
public final class Limits {
    public static final int BUNDLE_BYTES_MAX = 16384;
    public static final int TIMEOUT_MS_MAX = 86400000;

    private Limits() {
    }
}
