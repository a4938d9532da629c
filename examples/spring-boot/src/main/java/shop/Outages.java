package shop;

import java.util.concurrent.TimeoutException;
import org.springframework.http.HttpStatus;
import org.springframework.http.ProblemDetail;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.RestControllerAdvice;
import quorate.java.QuorateException;

/** Answers 503 if a request may succeed later. */
@RestControllerAdvice
class Outages {
    @ExceptionHandler
    ProblemDetail failed(QuorateException failure) {
        return switch (failure.reason()) {
            case UNAVAILABLE, COMMAND_TIMEOUT, OVERLOADED, FULL -> unavailable();
            default -> throw failure;
        };
    }

    @ExceptionHandler(TimeoutException.class)
    ProblemDetail unavailable() {
        return ProblemDetail.forStatus(HttpStatus.SERVICE_UNAVAILABLE);
    }
}
