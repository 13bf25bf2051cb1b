import java.io.BufferedReader;
import java.io.IOException;
import java.io.Writer;
import java.nio.file.Path;
import java.util.regex.Pattern;

/** The server in TEST_SERVER, with gRPC on a free port. */
final class Server implements AutoCloseable {
  private static final Pattern LISTENING = Pattern.compile("listening.*grpc://[\\d.]+:(\\d+)");

  final int grpcPort;
  private final Process process;

  Server(Path data) throws IOException {
    var command = new ProcessBuilder(System.getenv("TEST_SERVER"), "serve", "--data-dir", data.toString(),
        "--http", "127.0.0.1:0", "--grpc", "127.0.0.1:0", "--tcp", "", "--log-format", "json");
    command.environment().keySet().removeIf(name -> name.startsWith("VECTORD_"));
    process = command.redirectErrorStream(true).start();
    var log = process.inputReader();
    grpcPort = readPort(log);
    new Thread(() -> discard(log)).start();
  }

  private static int readPort(BufferedReader log) throws IOException {
    var said = new StringBuilder();
    for (String line; (line = log.readLine()) != null; said.append(line).append('\n')) {
      var found = LISTENING.matcher(line);
      if (found.find()) {
        return Integer.parseInt(found.group(1));
      }
    }
    throw new AssertionError("the server ended without listening:\n" + said);
  }

  /** Reads the rest of the log, so that the server never waits for a full pipe. */
  private static void discard(BufferedReader log) {
    try {
      log.transferTo(Writer.nullWriter());
    } catch (IOException closed) {
      // The server has ended.
    }
  }

  /** Fails unless the server ends cleanly. */
  @Override
  public void close() throws InterruptedException {
    process.toHandle().destroy(); // Process.destroy would also close the pipe of the log
    if (process.waitFor() != 0) {
      throw new AssertionError("exit status after SIGTERM: " + process.exitValue());
    }
  }
}
