package quorate.spring;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.reflect.Type;
import java.util.Arrays;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.util.function.SingletonSupplier;
import quorate.impl.fields.DataMerger;
import quorate.java.Codec;

/** Stores one type as JSON, and keeps the properties that another version of the type has added. */
final class JsonCodec implements Codec<Object>, DataMerger {
    private static final Log LOG = LogFactory.getLog(JsonCodec.class);

    /** A decoded value, and what this version writes for it. */
    private record RoundTrip(Object value, byte[] json) {}

    private final JacksonCodecs jackson;
    private final Type type;
    private final Codec<Object> plain;
    private final AtomicBoolean warned = new AtomicBoolean();

    /** The same codec for JSON with the names that data has. */
    private final Supplier<JsonCodec> forData;

    JsonCodec(JacksonCodecs jackson, Type type) {
        this.jackson = jackson;
        this.type = type;
        plain = Codec.of(bytes -> jackson.read(bytes, type), value -> jackson.write(value, type));
        forData = SingletonSupplier.of(() -> new JsonCodec(jackson.forData(), type));
    }

    @Override
    public byte[] encode(Object value) {
        return plain.encode(value);
    }

    @Override
    public Object decode(byte[] bytes) {
        return plain.decode(bytes);
    }

    @Override
    public byte[] keepUnknownFields(byte[] stored, byte[] encoded) {
        Objects.requireNonNull(encoded, "encoded");
        RoundTrip old = roundTrip(Objects.requireNonNull(stored, "stored"));
        // Outside a rolling deploy, this version writes exactly what is stored.
        if (old == null || Arrays.equals(stored, old.json())) {
            return encoded;
        }
        try {
            JsonPart before = part(stored, old);
            RoundTrip fresh = before.hasUnknown() ? roundTrip(encoded) : null;
            if (fresh == null) {
                return encoded;
            }
            JsonPart after = part(encoded, fresh);
            Object kept = UnknownProperties.keep(before, after);
            if (kept.equals(after.json())) {
                return encoded;
            }
            byte[] merged = jackson.print(kept);
            return changesValue(merged, encoded, after) ? withWarning(encoded) : merged;
        } catch (IOException failure) {
            throw new UncheckedIOException("Failed to keep the unknown fields of " + type.getTypeName() + ".", failure);
        }
    }

    /**
     * A deserializer of the application's may read a property that it does not declare, which would undo the update.
     * Reading {@code encoded} again tells that apart from a getter that never returns the same twice.
     */
    private boolean changesValue(byte[] merged, byte[] encoded, JsonPart written) throws IOException {
        Object intended = JsonTree.unordered(written.known());
        return !intended.equals(seen(merged)) && intended.equals(seen(encoded));
    }

    private Object seen(byte[] json) throws IOException {
        RoundTrip trip = roundTrip(json);
        return trip == null ? null : JsonTree.unordered(jackson.parse(trip.json()));
    }

    private byte[] withWarning(byte[] encoded) {
        if (!warned.getAndSet(true)) {
            LOG.warn("An update dropped the unknown JSON properties of a " + type.getTypeName() + ", because keeping"
                    + " them would have changed the new value. If a deserializer reads a former property, name that"
                    + " property in @Codec.Retired.");
        }
        return encoded;
    }

    @Override
    public boolean isSameRecord(byte[] stored, byte[] encoded) {
        RoundTrip before = roundTrip(Objects.requireNonNull(stored, "stored"));
        RoundTrip after = roundTrip(Objects.requireNonNull(encoded, "encoded"));
        if (before == null || after == null) {
            return false;
        }
        try {
            // Equal values can differ in their bytes, by the order of a set or map.
            return before.value().equals(after.value()) || part(stored, before).isSameRecord(part(encoded, after));
        } catch (IOException failure) {
            throw new UncheckedIOException("Failed to compare two values of " + type.getTypeName() + ".", failure);
        }
    }

    @Override
    public Object keepUnknownData(Object stored, byte[] encoded) {
        try {
            byte[] renamed = withNamesOfData(encoded);
            byte[] kept = renamed == null ? null : forData.get().keepUnknownFields(jackson.writeData(stored), renamed);
            return Arrays.equals(kept, renamed) ? null : JsonTree.data(jackson.parse(kept));
        } catch (IOException failure) {
            throw new UncheckedIOException("Failed to keep the unknown fields of " + type.getTypeName() + ".", failure);
        }
    }

    @Override
    public boolean isSameRecordAsData(Object stored, byte[] encoded) {
        try {
            byte[] renamed = withNamesOfData(encoded);
            return renamed != null && forData.get().isSameRecord(jackson.writeData(stored), renamed);
        } catch (IOException failure) {
            throw new UncheckedIOException("Failed to compare two values of " + type.getTypeName() + ".", failure);
        }
    }

    /** Null if this version cannot read what it has written. */
    private byte[] withNamesOfData(byte[] encoded) throws IOException {
        RoundTrip fresh = roundTrip(encoded);
        return fresh == null ? null : jackson.forData().write(fresh.value(), type);
    }

    private JsonPart part(byte[] json, RoundTrip trip) throws IOException {
        return JsonPart.of(jackson.parse(json), jackson.writeTree(trip.value(), type), jackson::describe);
    }

    /** Null if that fails, which must not prevent replacing the value. */
    private RoundTrip roundTrip(byte[] json) {
        try {
            Object value = jackson.read(json, type);
            return value == null ? null : new RoundTrip(value, jackson.write(value, type));
        } catch (IOException | RuntimeException undecodable) {
            return null;
        }
    }
}
