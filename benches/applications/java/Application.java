// An application with jetcd. program.go drives it, and describes the lines.

import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.Observers;
import io.etcd.jetcd.watch.WatchResponse;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.function.Consumer;

final class Application {
  private static final long LOCK_TTL_SECONDS = 5;
  private static final long UNUSED_TTL_SECONDS = 600;
  private static final long THINK_MILLISECONDS = 300;

  private final Client client;
  private final Map<ByteSequence, ByteSequence> lockKeys = new ConcurrentHashMap<>();
  private final CompletableFuture<Void> watched = new CompletableFuture<>();
  private volatile long lease;
  private volatile Throwable watchError;

  private Application(String endpoints, String password) {
    var urls = "http://" + endpoints.replace(",", ",http://");
    var builder = Client.builder().endpoints(urls.split(","));
    if (!password.isEmpty()) {
      builder.user(bytes("root")).password(bytes(password));
    }
    client = builder.build();
  }

  public static void main(String[] arguments) {
    var applications = new HashMap<String, Application>();
    var threads = Executors.newCachedThreadPool();
    new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().forEach(line -> {
      var words = line.split(" ", 5);
      var application =
          applications.computeIfAbsent(words[1], id -> new Application(arguments[0], arguments[1]));
      threads.execute(() -> System.out.println(words[0] + " " + application.answer(words)));
    });
  }

  private static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }

  private String answer(String[] words) {
    try {
      var key = bytes(words.length > 3 ? words[3] : "");
      long member = 0;
      switch (words[2]) {
        case "get" -> member = client.getKVClient().get(key).get().getHeader().getMemberId();
        case "put" -> client.getKVClient().put(key, bytes(words[4])).get();
        case "increment" -> increment(key);
        case "open_renewals" -> member = openRenewals();
        case "lock" -> lock(key);
        case "unlock" -> client.getLockClient().unlock(lockKeys.get(key)).get();
        case "watch" -> member = watch(key);
        case "await_event" -> watched.get();
        default -> throw new IllegalArgumentException(words[2]);
      }
      return "ok " + Long.toUnsignedString(member);
    } catch (Exception error) {
      Throwable cause = error;
      while (cause.getCause() != null) {
        cause = cause.getCause();
      }
      return "error " + cause.toString().replace('\n', ' ');
    }
  }

  private void increment(ByteSequence key) throws Exception {
    while (true) {
      var read = client.getKVClient().get(key).get().getKvs();
      long count = read.isEmpty() ? 0 : Long.parseLong(read.get(0).getValue().toString(UTF_8));
      long revision = read.isEmpty() ? 0 : read.get(0).getModRevision();
      Thread.sleep(THINK_MILLISECONDS);
      var transaction = client.getKVClient().txn()
          .If(new Cmp(key, Cmp.Op.EQUAL, CmpTarget.modRevision(revision)))
          .Then(Op.put(key, bytes(Long.toString(count + 1)), PutOption.DEFAULT));
      if (transaction.commit().get().isSucceeded()) {
        return;
      }
    }
  }

  // The locks' lease then joins this stream.
  private long openRenewals() throws Exception {
    var member = new CompletableFuture<Long>();
    long unused = client.getLeaseClient().grant(UNUSED_TTL_SECONDS).get().getID();
    client.getLeaseClient().keepAlive(
        unused, Observers.observer(renewal -> member.complete(renewal.getHeader().getMemberId())));
    return member.get();
  }

  private void lock(ByteSequence name) throws Exception {
    if (lease == 0) {
      lease = client.getLeaseClient().grant(LOCK_TTL_SECONDS).get().getID();
      client.getLeaseClient().keepAlive(lease, Observers.observer(renewal -> {}));
    }
    lockKeys.put(name, client.getLockClient().lock(name, lease).get().getKey());
  }

  private long watch(ByteSequence key) throws Exception {
    var member = new CompletableFuture<Long>();
    Consumer<WatchResponse> onResponse = response -> {
      member.complete(response.getHeader().getMemberId());
      if (!response.getEvents().isEmpty()) {
        watched.complete(null);
      }
    };
    // jetcd also reports the errors after which it resumes, so only a completion ends the watch.
    Consumer<Throwable> onError = error -> {
      System.err.println("The watch reports " + error);
      watchError = error;
    };
    Runnable onCompleted = () -> {
      var reason = new IllegalStateException(watchError);
      member.completeExceptionally(reason);
      watched.completeExceptionally(reason);
    };
    var option = WatchOption.builder().withCreateNotify(true).build();
    client.getWatchClient().watch(key, option, onResponse, onError, onCompleted);
    return member.get();
  }
}
