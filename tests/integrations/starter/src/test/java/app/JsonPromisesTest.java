package app;

import static app.Apps.STORE;
import static app.Apps.until;
import static app.CodecPromisesTest.letter;
import static app.ShippedCodecs.forJson;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import app.CodecPromisesTest.Mail;
import app.CodecPromisesTest.User;
import app.ShippedCodecs.Subject;
import com.fasterxml.jackson.annotation.JsonAlias;
import com.fasterxml.jackson.annotation.JsonAnyGetter;
import com.fasterxml.jackson.annotation.JsonAnySetter;
import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.annotation.JsonTypeInfo.As;
import com.fasterxml.jackson.annotation.JsonTypeInfo.Id;
import com.fasterxml.jackson.annotation.JsonUnwrapped;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.core.ParameterizedTypeReference;
import quorate.java.Codec;
import quorate.java.DeadLetter;
import quorate.java.Job;
import quorate.java.QueueOption;
import quorate.spring.QuorateCodecs;
import quorate.spring.QuorateListener;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.jsontype.BasicPolymorphicTypeValidator;

/** The promises of {@link CodecPromisesTest}, for the types that only the JSON codecs support. */
@ExtendWith(OutputCaptureExtension.class)
class JsonPromisesTest {
    private static final JsonMapper DEFAULT_TYPING = JsonMapper.builder()
            .activateDefaultTyping(BasicPolymorphicTypeValidator.builder()
                    .allowIfSubType("app.")
                    .allowIfSubType("java.util.")
                    .build())
            .build();

    @JsonTypeInfo(use = Id.NAME, property = "type")
    @JsonSubTypes({@JsonSubTypes.Type(value = Paid.class, name = "paid"), @JsonSubTypes.Type(Cancelled.class)})
    interface Event {}

    record Paid(int cents) implements Event {}

    record Cancelled(int cents) implements Event {}

    record Envelope<T>(String tenant, T payload) {}

    @JsonTypeInfo(use = Id.NAME, include = As.WRAPPER_OBJECT)
    @JsonSubTypes(@JsonSubTypes.Type(value = Ok.class, name = "ok"))
    interface Result<T> {}

    record Ok<T>(String id, T value) implements Result<T> {}

    private static <T> void assertRoundTrip(Subject subject, T value, ParameterizedTypeReference<T> type) {
        Codec<T> codec = subject.codecs().of(type);
        assertThat(codec.decode(codec.encode(value))).isEqualTo(value);
    }

    /** A value used to be written by its class alone, which has lost the type arguments. */
    @Test
    void genericAndPolymorphicValuesCanBeReadBack() {
        Event paid = new Paid(7);
        Envelope<Event> envelope = new Envelope<>("shop", paid);
        forJson(subject -> {
            assertRoundTrip(subject, paid, new ParameterizedTypeReference<Event>() {});
            assertRoundTrip(subject, envelope, new ParameterizedTypeReference<Envelope<Event>>() {});
            assertRoundTrip(subject, envelope, new ParameterizedTypeReference<Envelope<? extends Event>>() {});
            assertRoundTrip(subject, List.of(envelope), new ParameterizedTypeReference<List<Envelope<Event>>>() {});
            assertRoundTrip(subject, List.of(paid), new ParameterizedTypeReference<Iterable<Event>>() {});
            assertRoundTrip(subject, Map.of("a", paid), new ParameterizedTypeReference<Map<String, Event>>() {});
            assertRoundTrip(subject, new Ok<>("1", paid), new ParameterizedTypeReference<Result<Event>>() {});
            assertRoundTrip(
                    subject,
                    new Envelope<>("shop", new Ok<>("1", List.of(paid))),
                    new ParameterizedTypeReference<Envelope<Result<List<Event>>>>() {});
        });
        forJson(DEFAULT_TYPING, subject -> {
            assertRoundTrip(subject, new Mail("ada", "Hi"), new ParameterizedTypeReference<Object>() {});
            assertRoundTrip(subject, new Mail("ada", "Hi"), new ParameterizedTypeReference<Mail>() {});
        });
    }

    static class Box<T> {
        public T content;
    }

    static class LabelledBox<T> extends Box<T> {
        public String label = "fragile";
    }

    @Test
    void aSubclassIsStillWrittenInFull() {
        Box<Event> box = new LabelledBox<>();
        box.content = new Paid(7);
        forJson(subject -> assertThat(subject.codecs().of(new ParameterizedTypeReference<Box<Event>>() {}).encode(box))
                .asString()
                .contains("fragile", "\"type\":\"paid\""));
    }

    /** JSON is given and returned with single quotes. */
    private static <T> String update(Codec<T> codec, String stored, UnaryOperator<T> change) {
        byte[] bytes = stored.replace('\'', '"').getBytes(UTF_8);
        byte[] kept = codec.keepUnknownFields(bytes, codec.encode(change.apply(codec.decode(bytes))));
        return new String(kept, UTF_8).replace('"', '\'');
    }

    record Tagged(
            @JsonTypeInfo(use = Id.NAME, include = As.WRAPPER_ARRAY)
                    @JsonSubTypes(@JsonSubTypes.Type(value = User.class, name = "user"))
                    Object owner) {}

    @Test
    void polymorphicValuesKeepUnknownPropertiesWhileTheirTypeStays() {
        forJson(subject -> {
            Codec<Envelope<Event>> events = subject.codecs().of(new ParameterizedTypeReference<>() {});
            String stored = "{'tenant':'a','payload':{'type':'paid','cents':1,'iban':'DE1'},'trace':[-0.0,1.10,true]}";
            assertThat(update(events, stored, old -> new Envelope<>("a", new Paid(2))))
                    .contains("{'type':'paid','cents':2,'iban':'DE1'}", "'trace':[-0.0,1.10,true]");
            assertThat(update(events, stored, old -> new Envelope<>("a", new Cancelled(1))))
                    .contains("trace")
                    .doesNotContain("iban");

            Codec<List<Result<String>>> results = subject.codecs().of(new ParameterizedTypeReference<>() {});
            String two = "[{'ok':{'id':'1','value':'a','at':1}},{'ok':{'id':'2','value':'b','at':2}}]";
            assertThat(update(results, two, old -> List.of(new Ok<>("2", "c"))))
                    .isEqualTo("[{'ok':{'id':'2','value':'c','at':2}}]");

            String owned = "{'owner':['user',{'id':'1','name':'Ada','age':36}]}";
            assertThat(update(subject.codecs().of(Tagged.class), owned, old -> new Tagged(new User("1", "A."))))
                    .isEqualTo("{'owner':['user',{'id':'1','name':'A.','age':36}]}");
        });
        forJson(DEFAULT_TYPING, subject -> {
            Codec<List<Object>> codec = subject.codecs().of(new ParameterizedTypeReference<>() {});
            String stored = "['java.util.ArrayList',[['" + User.class.getName() + "',{'id':'1','name':'A','age':36}]]]";
            assertThat(update(codec, stored, users -> {
                        users.set(0, new User("1", "B"));
                        return users;
                    }))
                    .isEqualTo(stored.replace("'A'", "'B'"));
        });
    }

    @JsonInclude(JsonInclude.Include.NON_NULL)
    static class Address {
        public String street;
    }

    @JsonInclude(JsonInclude.Include.NON_EMPTY)
    @JsonIgnoreProperties("legacy")
    static class Customer {
        @JsonAlias("surname")
        public String name;

        public String note;
        public List<String> tags;

        @JsonUnwrapped
        public Address address;
    }

    static class Open {
        private final Map<String, Object> rest = new LinkedHashMap<>();

        @JsonAnySetter
        void set(String name, Object value) {
            rest.put(name, value);
        }

        @JsonAnyGetter
        Map<String, Object> rest() {
            return rest;
        }
    }

    @Test
    void whatAClassDeclaresInAnyWayStaysRemoved() {
        forJson(subject -> {
            String stored = "{'surname':'King','note':'x','tags':[],'street':'Main','legacy':1,'newer':null}";
            assertThat(update(subject.codecs().of(Customer.class), stored, old -> new Customer()))
                    .isEqualTo("{'newer':null}");
            assertThat(update(subject.codecs().of(Open.class), "{'a':1, 'b':2}", open -> {
                        open.rest().remove("a");
                        return open;
                    }))
                    .isEqualTo("{'b':2}");
            Codec<Map<String, Object>> maps = subject.codecs().of(new ParameterizedTypeReference<>() {});
            assertThat(update(maps, "{'a':1, 'b':{'c':2}}", old -> Map.of("b", Map.of()))).isEqualTo("{'b':{}}");
        });
    }

    static class Migrating {
        public String name;

        @JsonAnySetter
        void former(String property, String value) {
            name = property.equals("title") ? value : name;
        }
    }

    @Test
    void aKeptPropertyNeverUndoesTheUpdate(CapturedOutput output) {
        forJson(subject -> assertThat(update(subject.codecs().of(Migrating.class), "{'title':'old'}", value -> {
                    value.name = "new";
                    return value;
                }))
                .isEqualTo("{'name':'new'}"));
        assertThat(output).contains("dropped the unknown JSON properties of a " + Migrating.class.getName());
    }

    record Sorted(List<Mail> mails) {
        Sorted {
            mails = mails.stream().sorted(Comparator.comparing(Mail::to)).toList();
        }
    }

    @Test
    void elementsThatAreReorderedKeepTheirOwnProperties() {
        forJson(subject -> {
            String stored = "{'mails':[{'to':'b','subject':'s','n':'b'},{'to':'a','subject':'s','n':'a'}]}";
            assertThat(update(subject.codecs().of(Sorted.class), stored, same -> same))
                    .matches(".*'a'[^}]*'n':'a'.*'b'[^}]*'n':'b'.*");
            String many = IntStream.range(0, 5000)
                    .mapToObj(i -> "{'to':'" + i + "','subject':'s','n':'" + i + "'}")
                    .collect(Collectors.joining(",", "[", "]"));
            Codec<Set<Mail>> sets = subject.codecs().of(new ParameterizedTypeReference<>() {});
            assertThat(update(sets, many, same -> same).split("},"))
                    .hasSize(5000)
                    .allMatch(mail -> mail.matches(".*'to':('\\d+').*'n':\\1.*"));
        });
    }

    static class Alarm {
        public final String text;

        @JsonCreator(mode = JsonCreator.Mode.DELEGATING)
        Alarm(Map<String, Object> letter) {
            text = (String) letter.get("reason");
        }
    }

    static class OpenMail extends Open {
        public String to;
    }

    record Note(String text) {}

    @Test
    void aClassThatAcceptsAnyPropertyReadsADeadLetterOnlyIfItDeclaresNoneOfTheJobs() {
        Mail mail = new Mail("ada", "Hi");
        forJson(subject -> {
            QuorateCodecs codecs = subject.codecs();
            for (Codec<Mail> jobs : List.of(codecs.of(Mail.class), Codec.record(Mail.class))) {
                assertThatThrownBy(() -> letter(subject, jobs, mail, codecs.of(OpenMail.class)))
                        .hasMessageContaining("is a dead letter");
                assertThat(letter(subject, jobs, mail, codecs.of(Open.class)).rest()).containsKeys("job", "reason");
            }
            // Alarm has a field of that name, but fills it from the letter.
            assertThat(letter(subject, codecs.of(Note.class), new Note("Hi"), codecs.of(Alarm.class)).text)
                    .isEqualTo("The server is down.");
        });
    }

    static class Undertaker {
        final List<Object> seen = new CopyOnWriteArrayList<>();

        @QuorateListener(queue = "as-letter")
        void letter(DeadLetter<Mail> letter) {
            seen.add(letter.job());
        }

        @QuorateListener(queue = "as-text")
        void text(Job<DeadLetter<String>> letter) {
            seen.add(letter.value().job());
        }

        @QuorateListener(queue = "as-anything")
        void anything(DeadLetter<?> letter) {
            seen.add(letter.reason());
        }

        @QuorateListener(queue = "as-map")
        void map(Map<String, Object> letter) {
            seen.add(letter.get("reason"));
        }

        @QuorateListener(queue = "as-own-class")
        void ownClass(Alarm alarm) {
            seen.add(alarm.text);
        }

        @QuorateListener(queue = "as-job", attempts = "1")
        void job(Mail mail) {
            seen.add(mail);
        }
    }

    private static <T> void bury(String letters, Codec<T> codec, T job) {
        var queue = STORE.queue("dies-" + letters, codec, QueueOption.deadLettersTo(letters));
        queue.put(job).join();
        queue.take().join().dead(letters).join();
    }

    @Test
    void listenersTakeDeadLettersAndNeverAcknowledgeOneThatTheyMisread() {
        Mail mail = new Mail("ada", "Hi");
        try (var app = Apps.client(Undertaker.class).run()) {
            Codec<Mail> mails = app.getBean(QuorateCodecs.class).of(Mail.class);
            List.of("as-letter", "as-map", "as-own-class", "as-job").forEach(queue -> bury(queue, mails, mail));
            List.of("as-text", "as-anything").forEach(queue -> bury(queue, Codec.text(), "plain text"));
            List<Object> seen = app.getBean(Undertaker.class).seen;
            var misread = STORE.queue("as-job", Codec.deadLetter(mails));
            until(() -> seen.size() >= 5 && misread.stats().jobs() == 0);
            assertThat(seen).containsExactlyInAnyOrder(mail, "plain text", "as-anything", "as-map", "as-own-class");
            DeadLetter<DeadLetter<Mail>> survivor = misread.deadLetters().jobs(null, 1).jobs().get(0).value();
            assertThat(survivor.job().job()).isEqualTo(mail);
            assertThat(survivor.reason()).contains("Declare DeadLetter<T>");
        }
    }
}
