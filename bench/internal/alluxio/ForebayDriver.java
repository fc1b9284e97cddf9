import io.forebay.ForebayClient;
import io.forebay.Options;
import java.util.List;

/** "ForebayDriver MASTER..." answers the read requests that {@link Driver} describes with Forebay's Java client. */
public final class ForebayDriver {
  public static void main(String[] masters) {
    Driver.serve(() -> {
      ForebayClient client = new ForebayClient(new Options().masters(List.of(masters)));
      client.stat("/"); // Connect before the first timed operation.
      return (op, buffer) -> {
        if (!op.kind.equals("read")) {
          throw new IllegalArgumentException("this driver only reads");
        }
        Driver.read(client.open(op.path), op, buffer);
      };
    });
  }
}
