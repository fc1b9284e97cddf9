package io.forebay;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;

/** Paces the attempts of one operation, for a limited time after its first failure. */
final class Retry {
  private static final long MAX_DELAY_MILLIS = 250;

  private final Duration limit;
  private long firstFailure;
  private long delayMillis;

  Retry(Duration limit) {
    this.limit = limit;
  }

  /** Waits before the next attempt, or throws DEADLINE_EXCEEDED. */
  void await(IOException failure) throws IOException {
    if (delayMillis == 0) {
      firstFailure = System.nanoTime();
    } else if (System.nanoTime() - firstFailure > limit.toNanos()) {
      throw ForebayException.of("DEADLINE_EXCEEDED", "", "gave up retrying; the last error was: " + failure.getMessage());
    }
    delayMillis = Math.min(2 * delayMillis + 5, MAX_DELAY_MILLIS);
    try {
      Thread.sleep(delayMillis / 2 + ThreadLocalRandom.current().nextLong(delayMillis));
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new InterruptedIOException("interrupted after: " + failure.getMessage());
    }
  }
}
