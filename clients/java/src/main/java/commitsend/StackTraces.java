package commitsend;

import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Set;
import java.util.regex.Pattern;

/** Prints the stack trace that operators see, within the size that the database stores. */
final class StackTraces {
  private static final int BYTES_MAX = 8192;

  /** This many frames next to the throw stay, even if they are a library's. */
  private static final int NEAREST_FRAMES = 3;

  /** Their frames alone can fill the limit before the application's first one. */
  private static final Pattern LIBRARIES =
      Pattern.compile(
          "(java|jdk|sun|org\\.(springframework|hibernate|apache|postgresql|mariadb)"
              + "|com\\.(zaxxer|mysql|fasterxml)|tools\\.jackson)\\.");

  private static final String OMITTED = "\t...\n";

  private StackTraces() {}

  /** Each cause gets an equal share of the room that those before it have left. */
  static String print(Throwable error) {
    List<Throwable> causes = Errors.causes(error).toList();
    var trace = new StringBuilder();
    Set<StackTraceElement> enclosing = Set.of();
    for (int i = 0; i < causes.size(); i++) {
      int share = (BYTES_MAX - bytes(trace)) / (causes.size() - i);
      String title = (i == 0 ? "" : "Caused by: ") + LogText.oneLine(causes.get(i).toString());
      title = LogText.storable(title, share / 3) + "\n";
      List<StackTraceElement> frames = List.of(causes.get(i).getStackTrace());
      int own = frames.size();
      while (own > 1 && enclosing.contains(frames.get(own - 1))) {
        own--;
      }
      trace.append(title).append(fit(frames.subList(0, own), share - bytes(title)));
      enclosing = Set.copyOf(frames);
    }
    return trace.toString();
  }

  private static String fit(List<StackTraceElement> frames, int room) {
    for (int nearest : new int[] {frames.size(), NEAREST_FRAMES}) {
      String text = lines(frames, nearest);
      if (bytes(text) <= room) {
        return text;
      }
    }
    String cut = LogText.cut(lines(frames, 1), room - OMITTED.length());
    return cut.substring(0, cut.lastIndexOf('\n') + 1) + OMITTED;
  }

  /** Omits the libraries' frames after the first {@code nearest}. */
  private static String lines(List<StackTraceElement> frames, int nearest) {
    var text = new StringBuilder();
    boolean omitting = false;
    for (int i = 0; i < frames.size(); i++) {
      boolean omits = i >= nearest && LIBRARIES.matcher(frames.get(i).getClassName()).lookingAt();
      if (!omits) {
        text.append("\tat ").append(frames.get(i)).append('\n');
      } else if (!omitting) {
        text.append(OMITTED);
      }
      omitting = omits;
    }
    return text.toString();
  }

  private static int bytes(CharSequence text) {
    return text.toString().getBytes(StandardCharsets.UTF_8).length;
  }
}
