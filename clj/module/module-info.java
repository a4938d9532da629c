/** Replicated, durable state. The module is open because Clojure loads namespaces by reflection. */
@SuppressWarnings("module") // The starter is built after this module.
open module quorate {
    requires clojure;
    requires java.management;
    // Clojure and tools.logging need these, but as automatic modules they cannot declare it.
    requires java.logging;
    requires java.sql;

    exports quorate.impl.fields to quorate.spring.boot.starter;
    exports quorate.java;
    exports quorate.jni;
}
