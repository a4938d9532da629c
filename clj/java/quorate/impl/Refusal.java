package quorate.impl;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;

/** Thrown if a value cannot be written. Each enclosing collection adds the value's position. */
public final class Refusal extends RuntimeException {
    private static final long serialVersionUID = 1L;

    private final transient Object value;
    /** The path, innermost position first. */
    private final transient List<Object> path = new ArrayList<>();

    /** {@code value} cannot be written; {@code because} is the reason or null. */
    public Refusal(Object value, String because) {
        this(value, because, null);
    }

    /** The same, with the exception that prevents it. */
    public Refusal(Object value, String because, Throwable cause) {
        super(because, cause, false, false);
        this.value = value;
    }

    /** Adds the position of the value in an enclosing collection. */
    Refusal at(Object place) {
        path.add(place);
        return this;
    }

    /** The value that cannot be written. */
    public Object value() {
        return value;
    }

    /** The path to the value, outermost position first. */
    public List<Object> path() {
        List<Object> inwards = new ArrayList<>(path);
        Collections.reverse(inwards);
        return inwards;
    }
}
