package app;

import static app.Apps.STORE;
import static app.ShippedCodecs.forAll;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import app.ShippedCodecs.Subject;
import java.io.File;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Supplier;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.core.ParameterizedTypeReference;
import org.springframework.core.io.InputStreamResource;
import org.springframework.core.type.ClassMetadata;
import org.springframework.core.type.classreading.SimpleMetadataReaderFactory;
import org.springframework.util.ClassUtils;
import quorate.java.Codec;
import quorate.java.DeadLetter;
import quorate.java.Job;
import quorate.java.QueueOption;
import quorate.java.QuorateException;
import quorate.java.QuorateException.Reason;
import quorate.java.SharedValue;
import quorate.shedlock.QuorateLockProvider;
import quorate.spring.QuorateCodecs;

/** What the manual promises about records, for every codec that ships. The JSON codecs once kept none of it. */
class CodecPromisesTest {
    @Test
    void everyShippedCodecIsCovered() throws Exception {
        Set<String> found = new TreeSet<>();
        for (Method method : Codec.class.getMethods()) {
            if (Modifier.isStatic(method.getModifiers())) {
                found.add("Codec." + method.getName());
            }
        }
        for (Class<?> member : List.of(Codec.class, QuorateLockProvider.class, QuorateCodecs.class)) {
            for (ClassMetadata type : classesBeside(member)) {
                if (type.isConcrete() && isCodec(type)) {
                    found.add(ClassUtils.getShortName(type.getClassName().replaceAll("\\$\\d+$", "")));
                }
            }
        }
        Set<String> expected = new TreeSet<>(List.of("JacksonCodecs"));
        // The subjects are made of these. Codec itself holds the class of derived codecs.
        expected.addAll(List.of(
                "Codec.record", "Codec.deadLetter", "Codec", "EdnCodec", "MixedCodec", "JsonCodec", "JsonCodecs"));
        // These know no fields.
        expected.addAll(List.of("Codec.bytes", "Codec.text", "Codec.number", "Codec.parsing", "Codec.edn", "Codec.of"));
        assertThat(found).as("Add a new codec to ShippedCodecs, or list it here.").isEqualTo(expected);
    }

    /** Reads the jar itself: it has no entries for folders, which Spring's search of the class path needs. */
    private static List<ClassMetadata> classesBeside(Class<?> member) throws Exception {
        String folder = member.getPackageName().replace('.', '/') + "/";
        File location = new File(member.getProtectionDomain().getCodeSource().getLocation().toURI());
        List<ClassMetadata> types = new ArrayList<>();
        try (JarFile jar = new JarFile(location)) {
            for (JarEntry entry : Collections.list(jar.entries())) {
                if (entry.getName().startsWith(folder) && entry.getName().endsWith(".class")) {
                    var file = new InputStreamResource(jar.getInputStream(entry));
                    types.add(new SimpleMetadataReaderFactory().getMetadataReader(file).getClassMetadata());
                }
            }
        }
        return types;
    }

    /** Loads only the supertypes, because some classes of the starter need the other version of Spring Boot. */
    private static boolean isCodec(ClassMetadata type) {
        return Stream.concat(Stream.of(type.getSuperClassName()), Arrays.stream(type.getInterfaceNames()))
                .filter(name -> name.startsWith("quorate."))
                .map(name -> ClassUtils.resolveClassName(name, null))
                .anyMatch(base -> Codec.class.isAssignableFrom(base) || QuorateCodecs.class.isAssignableFrom(base));
    }

    record Product(String name, int stock, String note) {}

    record NewProduct(String name, int stock, String note, String barCode, BigDecimal unitPrice) {}

    private static final BigDecimal PRICE = new BigDecimal("12345678901234567890.10");
    private static final NewProduct NAILS = new NewProduct("Nails", 1, "small", "4006381", PRICE);

    /** Stores a value of the new version, lets the old version write, and returns what the new one then reads. */
    @SuppressWarnings("unchecked")
    private static <N> N after(Subject subject, N stored, Runnable write) {
        Map<String, N> map = subject.map((Class<N>) stored.getClass());
        map.put("key", stored);
        write.run();
        return map.get("key");
    }

    @Test
    void updatesKeepTheFieldsOfANewerVersion() {
        forAll(subject -> {
            var old = subject.map(Product.class);
            Product before = new Product("Nails", 1, "small");
            Product edited = new Product("Nails", 2, null);
            NewProduct expected = new NewProduct("Nails", 2, null, "4006381", PRICE);
            List<Runnable> updates = List.of(
                    () -> old.compute("key", (key, value) -> edited),
                    () -> old.merge("key", edited, (value, given) -> given),
                    () -> old.replace("key", before, edited),
                    () -> STORE.atomically(() -> old.get("key") == null ? null : old.put("key", edited)));
            updates.forEach(update -> assertThat(after(subject, NAILS, update)).isEqualTo(expected));

            String name = subject.place() + "-value";
            SharedValue<NewProduct> value = STORE.value(name, subject.codecs().of(NewProduct.class), NAILS);
            value.set(NAILS).join();
            STORE.value(name, subject.codecs().of(Product.class), before).update(product -> edited).join();
            assertThat(value.get()).isEqualTo(expected);
        });
    }

    record User(String id, String name) {}

    record NewUser(String id, String name, String email) {}

    record Seat(@Codec.Id int rowNumber, String id) {}

    record NewSeat(int rowNumber, String id, String email) {}

    @Codec.IdentifiedByKey
    record Profile(String name) {}

    record Tags(Set<String> tags) {}

    record NewTags(Set<String> tags, String email) {}

    private static <T, N> N afterPut(Subject subject, N stored, Class<T> type, T written) {
        return after(subject, stored, () -> subject.map(type).put("key", written));
    }

    @Test
    void aPutKeepsThemOnlyForTheSameRecord() {
        forAll(subject -> {
            NewUser ada = new NewUser("1", "Ada", "a@x");
            assertThat(afterPut(subject, NAILS, Product.class, new Product("Nails", 1, "small"))).isEqualTo(NAILS);
            assertThat(afterPut(subject, NAILS, Product.class, new Product("Bolts", 1, "small")).barCode()).isNull();
            assertThat(afterPut(subject, ada, User.class, new User("1", "A.")))
                    .isEqualTo(new NewUser("1", "A.", "a@x"));
            assertThat(afterPut(subject, ada, User.class, new User("2", "Ada")).email()).isNull();
            assertThat(afterPut(subject, ada, Profile.class, new Profile("A.")).email()).isEqualTo("a@x");
            NewSeat seat = new NewSeat(7, "a", "a@x");
            assertThat(afterPut(subject, seat, Seat.class, new Seat(7, "b")).email()).isEqualTo("a@x");
            assertThat(afterPut(subject, seat, Seat.class, new Seat(8, "a")).email()).isNull();
            Tags descending = new Tags(new TreeSet<>(Set.of("a", "b", "c")).descendingSet());
            NewTags ascending = new NewTags(new TreeSet<>(descending.tags()), "a@x");
            assertThat(afterPut(subject, ascending, Tags.class, descending).email()).isEqualTo("a@x");
            Runnable another = () -> subject.map(User.class).compute("key", (key, user) -> new User("2", "Bob"));
            assertThat(after(subject, ada, another).email()).isNull();
        });
    }

    @Codec.Retired("barCode")
    record Pruned(String name, int stock, String note) {}

    @Test
    void retiredFieldsAreDropped() {
        forAll(subject -> assertThat(after(subject, NAILS, () -> subject.map(Pruned.class).replaceAll((k, v) -> v)))
                .isEqualTo(new NewProduct("Nails", 1, "small", null, PRICE)));
    }

    @Test
    void anUndecodableValueCanBeReplaced() {
        forAll(subject -> {
            subject.map(Codec.text()).put("key", "{\"id\": [");
            subject.map(User.class).put("key", new User("1", "Ada"));
            assertThat(subject.map(User.class).get("key")).isEqualTo(new User("1", "Ada"));
        });
    }

    record Team(User lead, User deputy, List<User> queue, Set<User> members, Map<String, User> byRole) {}

    record NewTeam(
            NewUser lead, NewUser deputy, List<NewUser> queue, Set<NewUser> members, Map<String, NewUser> byRole) {}

    private static <N, T> N updated(Codec<N> newer, Codec<T> older, N stored, T written) {
        return newer.decode(older.keepUnknownFields(newer.encode(stored), older.encode(written)));
    }

    @Test
    void nestedRecordsKeepTheirFieldsAndRemovedOnesStayGone() {
        NewUser ada = new NewUser("1", "Ada", "a@x");
        NewUser bob = new NewUser("2", "Bob", "b@x");
        NewUser guest = new NewUser(null, "Guest", "g@x");
        User edited = new User("1", "A.");
        NewUser kept = new NewUser("1", "A.", "a@x");
        NewTeam stored = new NewTeam(
                ada, bob, List.of(ada, bob, guest), Set.of(ada, bob, guest), Map.of("a/~b", ada, "gone", bob));
        Team written = new Team(
                null,
                edited,
                List.of(new User(null, "Guest"), edited),
                Set.of(edited, new User(null, "Guest"), new User("3", "Cy")),
                Map.of("a/~b", edited));
        Set<NewUser> members = Set.of(kept, guest, new NewUser("3", "Cy", null));
        NewTeam expected = new NewTeam(null, kept, List.of(guest, kept), members, Map.of("a/~b", kept));
        forAll(subject -> {
            QuorateCodecs codecs = subject.codecs();
            assertThat(updated(codecs.of(NewTeam.class), codecs.of(Team.class), stored, written)).isEqualTo(expected);
        });
    }

    /** Few distinct values, so that ids repeat and elements are often equal. */
    private static NewTeam randomTeam(Random random) {
        Supplier<NewUser> user = () -> new NewUser(
                random.nextBoolean() ? null : "id" + random.nextInt(3),
                random.nextInt(4) == 0 ? null : "name" + random.nextInt(2),
                random.nextInt(4) == 0 ? null : "mail" + random.nextInt(1000));
        return new NewTeam(
                random.nextInt(4) == 0 ? null : user.get(),
                user.get(),
                Stream.generate(user).limit(random.nextInt(5)).toList(),
                new HashSet<>(Stream.generate(user).limit(random.nextInt(5)).toList()),
                Map.of("role" + random.nextInt(2), user.get()));
    }

    @Test
    void allCodecsAgreeOnRandomUpdates() {
        Codec<NewTeam> newer = Codec.record(NewTeam.class);
        Codec<Team> older = Codec.record(Team.class);
        forAll(subject -> {
            Codec<NewTeam> itsNewer = subject.codecs().of(NewTeam.class);
            Codec<Team> itsOlder = subject.codecs().of(Team.class);
            for (int seed = 0; seed < 300; seed++) {
                Random random = new Random(seed);
                NewTeam stored = randomTeam(random);
                Team written = older.decode(newer.encode(randomTeam(random)));
                assertThat(updated(itsNewer, itsOlder, stored, written))
                        .as("seed %d", seed)
                        .isEqualTo(updated(newer, older, stored, written));
            }
        });
    }

    record Wrapped<T>(T payload) {}

    record Logged(JsonPromisesTest.Event event) {}

    /** The JSON codecs support both; see {@link JsonPromisesTest}. */
    @Test
    void theRecordCodecRefusesGenericAndPolymorphicTypesBeforeItWrites() {
        assertThatThrownBy(() -> Codec.record(Wrapped.class)).hasMessageContaining("does not support");
        assertThatThrownBy(() -> Codec.record(Logged.class)).hasMessageContaining("does not support");
    }

    record Mail(String to, String subject) {}

    record Refund(String order, String reason) {}

    record Reminder(String id) {}

    record Failure(String reason, int attempts, String noteOfOurOwn) {}

    record Cancel(String id, String reason) {}

    record Incident(long id, String reason, int attempts) {}

    record Report(Mail job, String reason, int attempts, String to) {}

    record Archived(Mail job, String reason, int attempts, String queue, String id) {}

    /** Makes a dead letter of the job, and reads it. */
    static <J, T> T letter(Subject subject, Codec<J> jobs, J job, Codec<T> codec) {
        var queue = STORE.queue(subject.place(), jobs, QueueOption.deadLettersTo(subject.place() + "-letters"));
        queue.put(job).join();
        queue.take().join().dead("The server is down.").join();
        try (Job<T> letter = subject.letters(codec).take().join()) {
            letter.done().join();
            return letter.value();
        }
    }

    @SuppressWarnings("unchecked")
    private static <J> Codec<J> codecOf(Subject subject, J job) {
        return subject.codecs().of((Class<J>) job.getClass());
    }

    @Test
    void aDeadLetterIsNeverReadAsItsJob() {
        forAll(subject -> {
            for (Object job : List.of(
                    new Mail("ada", "Hi"), new User("1", "Ada"), new Refund("7", "broken"), new Reminder("7"))) {
                assertThatThrownBy(() -> letter(subject, codecOf(subject, job), job, codecOf(subject, job)))
                        .as("%s", job)
                        .hasMessageContaining("is a dead letter")
                        .hasMessageContaining("DeadLetter<")
                        .isInstanceOfSatisfying(
                                QuorateException.class, e -> assertThat(e.reason()).isEqualTo(Reason.UNDECODABLE));
            }
            assertThatThrownBy(() -> letter(subject, Codec.text(), "another queue's", subject.codecs().of(User.class)))
                    .hasMessageContaining("is a dead letter");
        });
    }

    /** The job of one field stands for a job whose other fields were null, and omitted. */
    @Test
    void aDeadLetterIsNotReadAsAJobThatOmittedItsNulls() {
        Reminder job = new Reminder("7");
        forAll(subject -> {
            assertThatThrownBy(() -> letter(subject, codecOf(subject, job), job, subject.codecs().of(Cancel.class)))
                    .hasMessageContaining("is a dead letter");
            assertThat(letter(subject, codecOf(subject, job), job, subject.codecs().of(Incident.class)).reason())
                    .isEqualTo("The server is down.");
        });
    }

    @Test
    void aValueThatOnlyLooksLikeADeadLetterIsNeverRefused() {
        Mail mail = new Mail("ada", "Hi");
        forAll(subject -> {
            Report report = new Report(mail, "bounced", 2, null);
            subject.map(Codec.record(Report.class)).put("report", report);
            assertThat(subject.map(Report.class).get("report")).isEqualTo(report);
            subject.map(Codec.record(Archived.class)).put("archived", new Archived(mail, "bounced", 2, "mail", "7"));
            assertThat(subject.map(User.class).get("archived")).isEqualTo(new User("7", null));
        });
    }

    @Test
    void aRecordOfALettersFieldsMayShareAnotherWithTheJob() {
        Mail mail = new Mail("ada", "Hi");
        forAll(subject -> assertThat(letter(subject, Codec.record(Mail.class), mail, subject.codecs().of(Report.class)))
                .isEqualTo(new Report(mail, "The server is down.", 1, null)));
    }

    @Test
    void aDeadLetterIsReadAsALetterOrAsTheProgramsOwnRecord() {
        Mail mail = new Mail("ada", "Hi");
        forAll(subject -> {
            Codec<DeadLetter<Mail>> letters = subject.codecs().of(new ParameterizedTypeReference<>() {});
            // The second job is data, as if it had been posted with format=json.
            for (Codec<Mail> jobs : List.of(codecOf(subject, mail), Codec.record(Mail.class))) {
                DeadLetter<Mail> letter = letter(subject, jobs, mail, letters);
                assertThat(letter).isEqualTo(new DeadLetter<>(mail, "The server is down.", 1, letter.id()));
                assertThat(letter.id()).isNotEmpty();
                subject.map(letters).put("archived", letter);
                assertThat(subject.map(letters).get("archived")).isEqualTo(letter);
                assertThat(letter(subject, jobs, mail, subject.codecs().of(Failure.class)))
                        .isEqualTo(new Failure("The server is down.", 1, null));
            }
            subject.letters(Codec.record(Mail.class)).put(mail).join();
            try (Job<DeadLetter<Mail>> noLetter = subject.letters(letters).take().join()) {
                assertThatThrownBy(noLetter::value).hasMessageContaining("not a dead letter");
            }
        });
    }
}
