package io.forebay.hadoop;

import io.forebay.ForebayException;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.Arrays;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathIsNotEmptyDirectoryException;
import org.apache.hadoop.security.AccessControlException;

/** Converts the client's errors to those that Hadoop's callers expect. */
final class Errors {
  private Errors() {}

  /** An operation of the client. */
  interface Call<T> {
    T run() throws IOException;
  }

  /** An operation without a result. */
  interface Action {
    void run() throws IOException;
  }

  static <T> T get(Path path, Call<T> call) throws IOException {
    try {
      return call.run();
    } catch (IOException e) {
      throw convert(path, e);
    }
  }

  static void run(Path path, Action action) throws IOException {
    try {
      action.run();
    } catch (IOException e) {
      throw convert(path, e);
    }
  }

  static boolean is(IOException e, String... kinds) {
    return Arrays.asList(kinds).contains(ForebayException.kindOf(e));
  }

  static IOException convert(Path path, IOException e) {
    IOException converted = switch (ForebayException.kindOf(e)) {
      case "ALREADY_EXISTS", "IS_DIRECTORY" -> new FileAlreadyExistsException(e.getMessage());
      case "PERMISSION_DENIED", "UNAUTHENTICATED" -> new AccessControlException(e.getMessage());
      case "NOT_DIRECTORY" -> new ParentNotDirectoryException(e.getMessage());
      case "NOT_EMPTY" -> new PathIsNotEmptyDirectoryException(path.toString());
      default -> e;
    };
    if (converted != e) {
      converted.initCause(e instanceof ForebayException ? e : e.getCause());
    }
    return converted;
  }

  /** Like {@link #get}, but reports a wrong file type or an incomplete file as not found. */
  static <T> T find(Path path, Call<T> call) throws IOException {
    try {
      return call.run();
    } catch (IOException e) {
      throw is(e, "NOT_DIRECTORY", "IS_DIRECTORY", "INCOMPLETE") ? new FileNotFoundException(e.getMessage()) : convert(path, e);
    }
  }
}
