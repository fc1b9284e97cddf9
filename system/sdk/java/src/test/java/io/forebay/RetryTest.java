package io.forebay;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.forebay.proto.ErrorKind;
import java.io.IOException;
import java.time.Duration;
import org.junit.jupiter.api.Test;

/** Checks the pace of retries. It asserts only what a slow machine cannot break. */
public class RetryTest {
  private static io.forebay.proto.Error.Builder unavailable() {
    return io.forebay.proto.Error.newBuilder().setKind(ErrorKind.ERROR_KIND_UNAVAILABLE);
  }

  private static void assertGivesUpWithin(int attempts, Retry retry, io.forebay.proto.Error.Builder error) {
    IOException last = assertThrows(IOException.class, () -> {
      for (int i = 0; i < attempts; i++) {
        retry.await(ForebayException.of(error.build()));
      }
    });
    assertTrue(ForebayException.is(last, "DEADLINE_EXCEEDED"), last.toString());
  }

  @Test
  public void backoffGrowsToSeconds() {
    assertGivesUpWithin(12, new Retry(Duration.ofSeconds(3)), unavailable());
  }

  @Test
  public void serverSetsThePause() {
    assertGivesUpWithin(3, new Retry(Duration.ofMillis(300)), unavailable().setRetryAfterNs(200_000_000));
  }

  @Test
  public void cycleOfRedirectsEnds() {
    assertGivesUpWithin(20, new Retry(Duration.ofMillis(300)), unavailable().setLeader("other"));
  }

  @Test
  public void emptyBudgetAllowsNoAttempt() {
    assertGivesUpWithin(1, new Retry(Duration.ofMillis(100), () -> false), unavailable());
  }

  @Test
  public void budgetHoldsOnlyDuringAnOutage() {
    RetryBudget budget = new RetryBudget();
    long began = System.nanoTime();
    int allowed = 0;
    for (int i = 0; i < 1000; i++) {
      budget.record(false);
      allowed += budget.take() ? 1 : 0;
    }

    double seconds = (System.nanoTime() - began) / 1e9;
    assertTrue(allowed >= 16 && allowed <= 16 + seconds, allowed + " retries");
    budget.record(true);
    assertTrue(budget.take());
  }
}
