package quorate.impl.fields;

/**
 * A codec of bytes that can keep the unknown fields of a value that was stored as data. The result must stay data: its
 * names are normalized, and only a version that declares a field knows how it is spelt in bytes.
 *
 * <p>{@code stored} is what {@code Codec.orData} passes to its conversion, and {@code encoded} is the new value.
 */
public interface DataMerger {
    /** Returns the new value with the unknown fields, in the form of {@code stored}; null if there are none to keep. */
    Object keepUnknownData(Object stored, byte[] encoded);

    /** Like {@code Codec.isSameRecord}. */
    boolean isSameRecordAsData(Object stored, byte[] encoded);
}
