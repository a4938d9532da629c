package shop;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.UUID;
import org.springframework.stereotype.Component;

/** The place for your parcel service's client. This one only makes up tracking numbers. */
@Component
class Carrier {
    /** Returns the tracking number. The order's id is the idempotency key: booking again gives the same parcel. */
    String book(String orderId) throws IOException, InterruptedException {
        return UUID.nameUUIDFromBytes(orderId.getBytes(StandardCharsets.UTF_8)).toString();
    }
}
