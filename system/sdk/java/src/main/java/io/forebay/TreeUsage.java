package io.forebay;

import io.forebay.proto.GetUsage;
import io.forebay.proto.Load;
import io.forebay.proto.Operation;
import io.forebay.proto.Result;
import io.forebay.proto.Usage;
import java.io.IOException;
import java.nio.file.AccessDeniedException;

/** The totals of a file or a tree. Symbolic links in the tree are not followed. It is immutable. */
public final class TreeUsage {
  private final Usage usage;

  private TreeUsage(Usage usage) {
    this.usage = usage;
  }

  /** Implements {@link ForebayClient#usage}. */
  static TreeUsage of(ForebayClient client, String path) throws IOException {
    Usage usage = known(client, path);
    if (usage.getUnloaded() == 0 && !usage.getStale()) {
      return new TreeUsage(usage);
    }

    IOException failure = null;
    try {
      load(client.masters, path);
    } catch (IOException e) {
      failure = e;
    }

    usage = known(client, path);
    // The totals omit a directory that the user may not list, so it does not count as unloaded.
    if (failure != null && (usage.getUnloaded() > 0 || failure instanceof AccessDeniedException)) {
      throw failure;
    }
    return new TreeUsage(usage);
  }

  /** Returns the totals that the master knows, which it sends in parts to an ordinary user. */
  private static Usage known(ForebayClient client, String path) throws IOException {
    Usage.Builder total = part(client, path, "").toBuilder();
    while (!total.getNext().isEmpty()) {
      Usage part = part(client, path, total.getNext());
      total.setFiles(total.getFiles() + part.getFiles());
      total.setDirectories(total.getDirectories() + part.getDirectories());
      total.setBytes(total.getBytes() + part.getBytes());
      total.setUnloaded(total.getUnloaded() + part.getUnloaded());
      total.setNext(part.getNext());
    }
    return total.build();
  }

  private static Usage part(ForebayClient client, String path, String after) throws IOException {
    GetUsage.Builder get = GetUsage.newBuilder().setPath(path).setAfter(after);
    return client.namespace.read(Operation.newBuilder().setGetUsage(get)).getUsage(0);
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
