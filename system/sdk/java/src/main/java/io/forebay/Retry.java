package io.forebay;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/**
 * Paces the attempts of one operation, for a limited time after its first failure. The Go and
 * Python clients have the same values.
 */
final class Retry {
  private static final long BASE_NANOS = TimeUnit.MILLISECONDS.toNanos(10);
  private static final long MAX_NANOS = TimeUnit.SECONDS.toNanos(3);
  /** Caps the pause that a server can ask for. */
  private static final long MAX_ASKED_NANOS = TimeUnit.SECONDS.toNanos(10);

  private final Duration limit;
  private final BooleanSupplier mayAttempt;
  private boolean failed;
  private boolean redirected;
  private long firstFailure;
  private long backoffNanos = BASE_NANOS;

  Retry(Duration limit) {
    this(limit, () -> true);
  }

  /** Each pause is extended until mayAttempt returns true. */
  Retry(Duration limit, BooleanSupplier mayAttempt) {
    this.limit = limit;
    this.mayAttempt = mayAttempt;
  }

  /** Waits before the next attempt, or throws DEADLINE_EXCEEDED. */
  void await(IOException failure) throws IOException {
    if (!failed) {
      failed = true;
      firstFailure = System.nanoTime();
    }
    redirected = !redirected && !ForebayException.leaderOf(failure).isEmpty();
    if (redirected) {
      return;
    }

    long asked = Math.min(ForebayException.retryAfterNanos(failure), MAX_ASKED_NANOS);
    do {
      long left = limit.toNanos() - (System.nanoTime() - firstFailure);
      if (left <= 0) {
        throw ForebayException.of("DEADLINE_EXCEEDED", "", "gave up retrying; the last error was: " + failure.getMessage());
      }
      long least = Math.max(backoffNanos / 2, asked);
      backoffNanos = Math.min(2 * backoffNanos, MAX_NANOS);
      try {
        TimeUnit.NANOSECONDS.sleep(Math.min(least + ThreadLocalRandom.current().nextLong(least), left));
      } catch (InterruptedException e) {
        Thread.currentThread().interrupt();
        throw new InterruptedIOException("interrupted after: " + failure.getMessage());
      }
    } while (!mayAttempt.getAsBoolean());
  }
}
