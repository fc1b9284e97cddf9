package io.forebay;

import com.google.protobuf.InvalidProtocolBufferException;
import io.forebay.proto.ErrorKind;
import io.grpc.Status;
import io.grpc.protobuf.StatusProto;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.nio.file.AccessDeniedException;
import java.nio.file.DirectoryNotEmptyException;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.NotDirectoryException;
import java.util.Arrays;
import java.util.Locale;
import java.util.Set;

/**
 * An error of the cluster.
 *
 * <p>Where the JDK has a more specific exception, such as {@link FileNotFoundException}, the client
 * throws that with a ForebayException as its cause. {@link #kindOf} handles both forms.
 */
public final class ForebayException extends IOException {
  private static final long serialVersionUID = 1;

  private static final Set<String> TRANSIENT =
      Set.of("NOT_LEADER", "UNAVAILABLE", "STORE_UNAVAILABLE", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED", "CANCELED");

  private final String kind;
  private final String leader;
  private final long retryAfterNanos;

  private ForebayException(String kind, String message, String leader, long retryAfterNanos) {
    super(message);
    this.kind = kind;
    this.leader = leader;
    this.retryAfterNanos = retryAfterNanos;
  }

  /** Returns the protocol's name for an error, such as "QUOTA_EXCEEDED", or "" for a local one. */
  public static String kindOf(Throwable e) {
    Throwable found = e instanceof ForebayException ? e : e.getCause();
    return found instanceof ForebayException forebay ? forebay.kind : "";
  }

  static boolean is(Throwable e, String... kinds) {
    return Arrays.asList(kinds).contains(kindOf(e));
  }

  /** Reports whether a lookup has failed as that of a dangling or looping symbolic link does. */
  static boolean leadsNowhere(Throwable e) {
    return is(e, "NOT_FOUND", "NOT_DIRECTORY", "INVALID_ARGUMENT", "NAME_TOO_LONG");
  }

  /** Reports whether another attempt, or another master, may succeed. */
  static boolean isTransient(Throwable e) {
    return TRANSIENT.contains(kindOf(e));
  }

  /** Reports whether another worker, or a new route, may succeed. */
  static boolean failsOver(Throwable e) {
    return isTransient(e) || is(e, "UNAUTHENTICATED", "CORRUPTED", "UNKNOWN", "INTERNAL");
  }

  /** Returns the leader's address if the error names it, and otherwise "". */
  static String leaderOf(IOException e) {
    return e instanceof ForebayException forebay ? forebay.leader : "";
  }

  /** Returns the pause that the server has asked for, or 0. */
  static long retryAfterNanos(IOException e) {
    return e instanceof ForebayException forebay ? forebay.retryAfterNanos : 0;
  }

  static IOException of(String kind, String path, String detail) {
    return of(kind, path, detail, "", 0);
  }

  static IOException of(io.forebay.proto.Error e) {
    String kind = e.getKind() == ErrorKind.UNRECOGNIZED ? "UNKNOWN" : e.getKind().name().replace("ERROR_KIND_", "");
    String detail = e.getDetail().isEmpty() ? kind.toLowerCase(Locale.ROOT).replace('_', ' ') : e.getDetail();
    return of(kind, e.getPath(), e.getOp().isEmpty() ? detail : e.getOp() + ": " + detail, e.getLeader(), e.getRetryAfterNs());
  }

  private static IOException of(String kind, String path, String detail, String leader, long retryAfterNanos) {
    ForebayException cause = new ForebayException(kind, path.isEmpty() ? detail : path + ": " + detail, leader, retryAfterNanos);
    IOException specific = switch (kind) {
      case "NOT_FOUND" -> new FileNotFoundException(cause.getMessage());
      case "ALREADY_EXISTS" -> new FileAlreadyExistsException(path, null, detail);
      case "PERMISSION_DENIED", "UNAUTHENTICATED" -> new AccessDeniedException(path, null, detail);
      case "NOT_DIRECTORY" -> new NotDirectoryException(path);
      case "NOT_EMPTY" -> new DirectoryNotEmptyException(path);
      default -> cause;
    };
    if (specific != cause) {
      specific.initCause(cause);
    }
    return specific;
  }

  /** Converts the failure of a call to the server at the given address. */
  static IOException ofCall(Exception e, String address) {
    if (e instanceof InterruptedException || Thread.currentThread().isInterrupted()) {
      Thread.currentThread().interrupt();
      return new InterruptedIOException("interrupted while calling " + address);
    }
    com.google.rpc.Status details = StatusProto.fromThrowable(e);
    if (details != null && details.getDetailsCount() > 0) {
      try {
        return of(io.forebay.proto.Error.parseFrom(details.getDetails(0).getValue()));
      } catch (InvalidProtocolBufferException damaged) {
        e.addSuppressed(damaged);
      }
    }
    Status status = Status.fromThrowable(e);
    String kind = status.getCode() == Status.Code.CANCELLED ? "CANCELED" : status.getCode().name();
    if (status.getCause() instanceof IOException) { // gRPC reports some broken connections as UNKNOWN.
      kind = "UNAVAILABLE";
    }
    return of(kind, "", "call " + address + ": " + e.getMessage() + (e.getCause() == null ? "" : ": " + e.getCause()));
  }
}
