package io.forebay;

import io.forebay.proto.GetUsage;
import io.forebay.proto.Load;
import io.forebay.proto.Operation;
import io.forebay.proto.Result;
import io.forebay.proto.Usage;
import java.io.IOException;

/** The totals of a file or a tree. Symbolic links in the tree are not followed. It is immutable. */
public final class TreeUsage {
  private final Usage usage;

  private TreeUsage(Usage usage) {
    this.usage = usage;
  }

  /** Implements {@link ForebayClient#usage}. */
  static TreeUsage of(ForebayClient client, String path) throws IOException {
    Operation.Builder get = Operation.newBuilder().setGetUsage(GetUsage.newBuilder().setPath(path));
    Usage usage = client.namespace.read(get).getUsage(0);
    if (usage.getUnloaded() == 0 && !usage.getStale()) {
      return new TreeUsage(usage);
    }

    IOException failure = null;
    try {
      load(client.masters, path);
    } catch (IOException e) {
      failure = e;
    }

    usage = client.namespace.read(get).getUsage(0);
    if (failure != null && usage.getUnloaded() > 0) {
      throw failure;
    }
    return new TreeUsage(usage);
  }

  /** Syncs a tree. If a directory cannot be listed, it syncs the others and then throws the reason. */
  private static void load(Masters masters, String path) throws IOException {
    Load.Builder request = Load.newBuilder().setPath(path).setRecursive(true);
    IOException skipped = null;
    do {
      Result step = masters.mutate(Operation.newBuilder().setLoad(request));
      // protoc appends the field number, because skipped and skipped_count would share a getter.
      if (skipped == null && step.getSkipped21Count() > 0) {
        skipped = ForebayException.of(step.getSkipped21(0));
      }
      request.setCursor(step.getCursor());
    } while (!request.getCursor().isEmpty());

    if (skipped != null) {
      throw skipped;
    }
  }

  public long bytes() {
    return usage.getBytes();
  }

  public long files() {
    return usage.getFiles();
  }

  /** Returns the number of directories, including the top of the tree. */
  public long directories() {
    return usage.getDirectories() + (usage.getDirectory() ? 1 : 0);
  }

  /** Returns the limit on the sum of {@link #files} and {@link #directories}, or -1 for none. */
  public long quotaEntries() {
    return usage.getQuotaInodes() > 0 ? usage.getQuotaInodes() + 1 : -1;
  }

  /** Returns the limit on {@link #bytes}, or -1 for none. */
  public long quotaBytes() {
    return usage.getQuotaBytes() > 0 ? usage.getQuotaBytes() : -1;
  }
}
