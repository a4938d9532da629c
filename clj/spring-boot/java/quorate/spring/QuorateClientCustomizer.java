package quorate.spring;

import quorate.java.ClientOptions;

/** A bean that sets client options for which there is no property. It does not apply to the embedded node. */
@FunctionalInterface
public interface QuorateClientCustomizer {
    /**
     * Changes the options before the client connects.
     *
     * @param options with the properties already applied
     */
    void customize(ClientOptions options);
}
