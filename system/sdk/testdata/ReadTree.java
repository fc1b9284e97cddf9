import io.forebay.*;
import java.io.IOException;
import java.math.BigInteger;
import java.security.MessageDigest;
import java.util.Scanner;

/** Does what read_tree.py does. */
public class ReadTree {
  public static void main(String[] args) throws Exception {
    try (ForebayClient client = new ForebayClient(new Options())) {
      for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); System.out.println()) {
        String root = lines.nextLine();
        walk(client, root, root);
      }
    }
  }

  static void walk(ForebayClient client, String root, String dir) throws Exception {
    Listing listing = client.list(dir);
    for (FileInfo entry = listing.next(); entry != null; entry = listing.next()) {
      if (entry.isDirectory()) {
        walk(client, root, entry.path());
      } else {
        System.out.println(entry.path().substring(root.length() + 1) + "\t" + outcome(client, entry.path()));
      }
    }
  }

  static String outcome(ForebayClient client, String path) throws Exception {
    try (FileInput in = client.open(path)) {
      return String.format("%064x", new BigInteger(1, MessageDigest.getInstance("SHA-256").digest(in.readAllBytes())));
    } catch (IOException e) {
      return "error: " + e.getMessage();
    }
  }
}
