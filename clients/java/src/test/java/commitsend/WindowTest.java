package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;

import commitsend.Window.Held;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class WindowTest {
  @ParameterizedTest
  @CsvSource({
    "4, 1, NaN, 4, 1",
    "4, 1, 300, 4, 1",
    "4, 1, 100, 12, 3",
    "4, 1, 0, 256, 4096",
    "500, 1, 100, 1000, 3",
    "4, 256, 10, 2048, 4096",
    "9000, 2147483647, 0, 4096, 4096"
  })
  void emptyProcessAsksForWhatItCanStartSoon(
      int workers, int batchSize, double millis, int rows, int laneRows) {
    var window = new Window(workers, batchSize);
    window.record(millis);
    assertEquals(rows, window.room(new Held(0, 0, workers, false)));
    assertEquals(laneRows, window.laneRows());
  }

  @Test
  void outlierHasABoundedWeight() {
    var window = new Window(4, 1);
    window.record(1);
    window.record(3_600_000);
    assertEquals(2, window.laneRows());
    window.reset();
    assertEquals(1, window.laneRows());
  }

  @Test
  void fullWindowAsksOnlyForIdleWorkersAndWithinItsBounds() {
    var window = new Window(4, 1);
    assertEquals(0, window.room(new Held(4, 0, 0, false)));
    assertEquals(3, window.room(new Held(4, 0, 3, false)));
    assertEquals(0, window.room(new Held(4, 65 << 20, 3, false)));
    assertEquals(0, window.room(new Held(8192, 0, 3, false)));
  }

  @Test
  void busyWorkersWithSmallSlowBatchesFetchNothingAhead() {
    assertEquals(0, new Window(4, 256).room(new Held(4, 0, 0, true)));
  }
}
