package quorate.java;

import clojure.lang.AFn;
import clojure.lang.IFn;
import quorate.impl.Vars;

/**
 * A Clojure function that is resolved when first called. Loading a namespace in a static initializer could deadlock
 * with a thread that holds Clojure's require lock, and a failure would leave the class unusable.
 */
final class LazyFunction extends AFn {
    private final String namespace;
    private final String name;
    private volatile IFn target;

    LazyFunction(String namespace, String name) {
        this.namespace = namespace;
        this.name = name;
    }

    private IFn target() {
        if (target == null) {
            target = Vars.resolve(namespace, name);
        }
        return target;
    }

    @Override
    public Object invoke() {
        return target().invoke();
    }

    @Override
    public Object invoke(Object a) {
        return target().invoke(a);
    }

    @Override
    public Object invoke(Object a, Object b) {
        return target().invoke(a, b);
    }

    @Override
    public Object invoke(Object a, Object b, Object c) {
        return target().invoke(a, b, c);
    }

    @Override
    public Object invoke(Object a, Object b, Object c, Object d) {
        return target().invoke(a, b, c, d);
    }

    @Override
    public Object invoke(Object a, Object b, Object c, Object d, Object e) {
        return target().invoke(a, b, c, d, e);
    }

    @Override
    public Object invoke(Object a, Object b, Object c, Object d, Object e, Object f) {
        return target().invoke(a, b, c, d, e, f);
    }
}
