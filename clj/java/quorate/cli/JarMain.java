package quorate.cli;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.net.URISyntaxException;
import java.security.ProtectionDomain;
import java.util.zip.ZipEntry;
import java.util.zip.ZipFile;

/**
 * What {@code java -jar} starts: runs {@link Main} with a class loader that only reads the jar. For each of some 3,500 classes the JDK's own asks two parents,
 * and makes URLs; without that, a server is ready an eighth sooner.
 */
public final class JarMain extends ClassLoader {
    static {
        registerAsParallelCapable();
    }

    private static final ProtectionDomain DOMAIN = JarMain.class.getProtectionDomain();

    /** Open until the process ends. */
    private final ZipFile jar;

    /** Resources, and classes that the jar lacks, come from the JDK's loader. */
    private JarMain(ZipFile jar) {
        super(JarMain.class.getClassLoader());
        this.jar = jar;
    }

    /** See {@link Main#main}. */
    public static void main(String[] arguments) throws IOException, ReflectiveOperationException, URISyntaxException {
        JarMain loader = new JarMain(new ZipFile(new File(DOMAIN.getCodeSource().getLocation().toURI())));
        Thread.currentThread().setContextClassLoader(loader);
        // By name: this class's loader must load nothing else of the jar.
        loader.loadClass("quorate.cli.Main").getMethod("main", String[].class).invoke(null, (Object) arguments);
    }

    @Override
    protected Class<?> loadClass(String name, boolean resolve) throws ClassNotFoundException {
        ZipEntry entry = jar.getEntry(name.replace('.', '/').concat(".class"));
        if (entry == null) {
            return super.loadClass(name, resolve);
        }
        synchronized (getClassLoadingLock(name)) {
            Class<?> loaded = findLoadedClass(name);
            return loaded == null ? defined(name, entry) : loaded;
        }
    }

    private Class<?> defined(String name, ZipEntry entry) throws ClassNotFoundException {
        try (InputStream in = jar.getInputStream(entry)) {
            byte[] code = new byte[Math.toIntExact(entry.getSize())];
            return defineClass(name, code, 0, in.readNBytes(code, 0, code.length), DOMAIN);
        } catch (IOException e) {
            throw new ClassNotFoundException(name, e);
        }
    }
}
