package app;

import static app.Apps.STORE;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.fasterxml.jackson.annotation.JsonAlias;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.math.BigDecimal;
import java.time.Instant;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.springframework.context.ApplicationContext;
import org.springframework.core.ParameterizedTypeReference;
import quorate.java.Codec;
import quorate.java.Edn;
import quorate.java.Job;
import quorate.java.QuorateException;
import quorate.java.QuorateException.Reason;
import quorate.java.SharedMap;
import quorate.spring.QuorateCodecs;
import tools.jackson.databind.json.JsonMapper;

class CodecsTest {
    record Line(BigDecimal unitPrice, @JsonProperty("itemCode") String item) {}

    record Order(Instant placedAt, List<Line> orderLines) {}

    @JsonTypeInfo(use = JsonTypeInfo.Id.NAME, property = "type")
    @JsonSubTypes(@JsonSubTypes.Type(value = Paid.class, name = "paid"))
    sealed interface Event {}

    record Paid(int cents) implements Event {}

    private static final Order ORDER = new Order(Instant.EPOCH, List.of(new Line(new BigDecimal("9.90"), "nails")));

    /** As the server stores a job that is posted with format=json. example.sh posts a real one. */
    private static final String POSTED = """
            {:placed-at "1970-01-01T00:00:00Z", :order-lines [{:unit-price 9.90M, :item-code "nails"}], :newer 1}""";

    /** As a Clojure program may write it. */
    private static final String CAMEL_CASE = """
            {:placedAt "1970-01-01T00:00:00Z", "orderLines" [{"unitPrice" 9.90M, :itemCode "nails"}]}""";

    static class Person {
        public String firstName;
        private String last;

        @JsonAlias("surname")
        public void setLastName(String name) {
            last = name;
        }
    }

    @SuppressWarnings("serial")
    static class OwnMapper extends JsonMapper {}

    @Test
    void aSubclassOfTheMapperWorks() {
        try (var app = Apps.client(OwnMapper.class).run()) {
            assertThat(readData(app, "{:firstName \"Ada\"}", Person.class).firstName).isEqualTo("Ada");
        }
    }

    @Test
    void aMapperOfJackson2IsNotSilentlyReplaced() {
        try (var app = Apps.client(ObjectMapper.class).run()) {
            assertThatThrownBy(() -> app.getBean(QuorateCodecs.class).of(Order.class))
                    .hasMessageContaining("only a mapper of Jackson 2");
        }
        try (var app = Apps.client(ObjectMapper.class, OwnMapper.class).run()) {
            assertThat(readData(app, POSTED, Order.class)).isEqualTo(ORDER);
        }
    }

    record OldLine(String itemCode, int packCount) {}

    record OldOrder(String id, String shipTo, List<OldLine> orderLines) {}

    record NewLine(String itemCode, int packCount, BigDecimal unitPrice) {}

    record NewOrder(String id, String shipTo, List<NewLine> orderLines, Instant placedAt) {}

    @Test
    void anUpdateKeepsTheUnknownFieldsOfAValueThatWasStoredAsData() {
        String data = """
                {:id "7", :ship-to "%s", :placed-at #inst "2020-01-01T00:00:00Z", :tags #{:gift}
                 :order-lines [{:item-code "nails", :pack-count 2, :unit-price 9.90M}]}""";
        OldOrder moved = new OldOrder("7", "Paris", List.of(new OldLine("nails", 2)));
        try (var app = Apps.client().run()) {
            QuorateCodecs codecs = app.getBean(QuorateCodecs.class);
            SharedMap<Object> raw = STORE.map("data-orders", Codec.edn());
            SharedMap<OldOrder> old = STORE.map("data-orders", codecs.of(OldOrder.class));
            List<Runnable> updates =
                    List.of(() -> old.compute("key", (_, _) -> moved), () -> old.put("key", moved));
            for (Runnable update : updates) {
                raw.put("key", Edn.read(data.formatted("Rome")));
                update.run();
                assertThat(raw.get("key")).isEqualTo(Edn.read(data.formatted("Paris")));
                assertThat(old.get("key")).isEqualTo(moved);
                assertThat(STORE.map("data-orders", codecs.of(NewOrder.class)).get("key"))
                        .isEqualTo(new NewOrder("7", "Paris", List.of(new NewLine("nails", 2, new BigDecimal("9.90"))),
                                Instant.parse("2020-01-01T00:00:00Z")));
            }

            // As Clojure may spell them, the known fields must not be taken for unknown ones.
            raw.put("key", Edn.read("{:id \"7\", :shipTo \"Rome\", :orderLines [], :gift-note \"Hello\"}"));
            old.compute("key", (_, _) -> moved);
            assertThat(old.get("key")).isEqualTo(moved);
            assertThat(Edn.write(raw.get("key"))).contains(":gift-note \"Hello\"").doesNotContain("Rome");

            old.put("key", new OldOrder("another", "Oslo", List.of()));
            assertThat(STORE.map("data-orders", Codec.text()).get("key")).doesNotContain("Hello");
        }
    }

    private static <T> T readData(ApplicationContext app, String edn, Class<T> type) {
        STORE.queue("data", Codec.edn()).put(Edn.read(edn)).join();
        try (Job<T> job = STORE.queue("data", app.getBean(QuorateCodecs.class).of(type)).take().join()) {
            job.done().join();
            return job.value();
        }
    }

    @Test
    void theyUseTheApplicationsMapper() {
        try (var app = Apps.unconfigured(Apps.Everything.class)
                .properties(Apps.servers(Apps.CLUSTER))
                .run("--spring.jackson.property-naming-strategy=KEBAB_CASE")) {
            Codec<Order> codec = app.getBean(QuorateCodecs.class).of(Order.class);
            assertThat(codec.encode(ORDER)).asString().contains("\"placed-at\":\"1970-01-01T00:00:00Z\"");
            assertThat(codec.decode(codec.encode(ORDER))).isEqualTo(ORDER);
            assertThat(readData(app, POSTED, Order.class)).isEqualTo(ORDER);
            assertThat(readData(app, CAMEL_CASE, Order.class)).isEqualTo(ORDER);
        }
    }

    @Test
    void theyWorkWithoutAMapperBean() {
        try (var app = Apps.client().run()) {
            QuorateCodecs codecs = app.getBean(QuorateCodecs.class);
            assertThat(codecs.of(Order.class).encode(ORDER)).asString().contains("\"placedAt\":\"1970-01-01T");
            assertThat(readData(app, POSTED, Order.class)).isEqualTo(ORDER);
            assertThat(readData(app, CAMEL_CASE, Order.class)).isEqualTo(ORDER);
            for (String key : List.of(":lastName", ":last-name", ":surname")) {
                assertThat(readData(app, "{" + key + " \"King\"}", Person.class).last).isEqualTo("King");
            }
            assertThat(readData(app, "\"text\"", String.class)).isEqualTo("text");
            assertThat(codecs.of(String.class).encode("text")).asString().isEqualTo("text");

            Codec<List<Event>> events = codecs.of(new ParameterizedTypeReference<>() {});
            assertThat(events.decode(events.encode(List.of(new Paid(7))))).containsExactly(new Paid(7));
            assertThatThrownBy(() -> events.decode(new byte[] {'{'}))
                    .isInstanceOfSatisfying(
                            QuorateException.class, e -> assertThat(e.reason()).isEqualTo(Reason.UNDECODABLE));
        }
    }
}
