package io.forebay;

/**
 * Limits the retries of all of a client's operations while no master serves it. It is safe for
 * concurrent use.
 */
final class RetryBudget {
  private static final double BURST = 16;
  private static final double PER_SECOND = 1;

  private boolean outage;
  private double tokens;
  private long updated;

  /** Records whether a leader has responded to an attempt. */
  synchronized void record(boolean served) {
    if (!served && !outage) {
      tokens = BURST;
      updated = System.nanoTime();
    }
    outage = !served;
  }

  /** Reports whether a retry may be sent now, and if so counts it. */
  synchronized boolean take() {
    if (!outage) {
      return true;
    }
    long now = System.nanoTime();
    tokens = Math.min(tokens + (now - updated) / 1e9 * PER_SECOND, BURST);
    updated = now;
    if (tokens < 1) {
      return false;
    }
    tokens--;
    return true;
  }
}
