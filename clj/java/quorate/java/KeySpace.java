package quorate.java;

import java.nio.charset.StandardCharsets;

/** How a view of the store translates Java's strings and byte arrays to Clojure's keys and values. */
enum KeySpace {
    /** String keys and byte values. */
    TEXT,

    /** The keys of the HTTP API. They are arbitrary bytes, so those that are not UTF-8 need an escape. */
    RAW {
        private static final int ESCAPE = 0xDC00;

        @Override
        Object key(String text) {
            if (text.chars().allMatch(c -> c < 0x80 || c >= ESCAPE + 0x80 && c <= ESCAPE + 0xFF)) {
                byte[] bytes = new byte[text.length()];
                for (int i = 0; i < bytes.length; i++) {
                    bytes[i] = (byte) text.charAt(i);
                }
                return bytes;
            }
            return Bytes.utf8(text);
        }

        @Override
        String text(Object key) {
            if (!(key instanceof byte[] bytes)) {
                return (String) key;
            }
            StringBuilder text = new StringBuilder();
            new String(bytes, StandardCharsets.ISO_8859_1)
                    .chars()
                    .forEach(c -> text.append((char) (c < 0x80 ? c : ESCAPE + c)));
            return text.toString();
        }
    },

    /** Keys and values of any type, as EDN text. */
    EDN {
        @Override
        Object key(String text) {
            return Edn.read(text);
        }

        @Override
        Object prefix(Prefix prefix) {
            return prefix.text().isEmpty() ? null : key(prefix.text());
        }

        @Override
        String text(Object key) {
            return Edn.write(key);
        }

        @Override
        boolean shows(Object key) {
            return true;
        }

        @Override
        Object value(byte[] bytes) {
            return Edn.parse(bytes);
        }

        @Override
        boolean readable(Object value) {
            return true;
        }

        @Override
        byte[] bytes(String key, Object value) {
            return Edn.print(value);
        }
    };

    Object key(String text) {
        return text;
    }

    Object prefix(Prefix prefix) {
        return key(prefix.text());
    }

    /** Like {@link #key}, for the collection methods that accept any object. */
    final Object lookup(Object key) {
        return key instanceof String text ? key(text) : key;
    }

    /** The inverse of {@link #key}. */
    String text(Object key) {
        return String.valueOf(key);
    }

    /** Whether this view can address a name. */
    boolean shows(Object key) {
        return key instanceof String;
    }

    Object value(byte[] bytes) {
        return bytes;
    }

    /** Whether {@link #bytes} accepts a value. */
    boolean readable(Object value) {
        return Bytes.readable(value);
    }

    /** The inverse of {@link #value}. */
    byte[] bytes(String key, Object value) {
        return Bytes.ofKey(key, value);
    }
}
