package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class LinesTest {
  private final Lines lines = new Lines(4);

  private Lane addLane(int... suspectLimits) {
    Lane lane = null;
    for (int limit : suspectLimits) {
      var job = new Job(new Envelope(Map.of(), null, new byte[0], "ce_", null), this, () -> {});
      job.suspectLimit = limit;
      lane = lane == null ? new Lane(job, 0) : lane;
      lane.jobs.add(job);
    }
    lines.add(lane);
    return lane;
  }

  private Lines.Batch expect(Integer... suspectLimits) {
    Lines.Batch batch = lines.take(lines.next(true), 0);
    assertEquals(
        List.of(suspectLimits), batch.jobs().stream().map(job -> job.suspectLimit).toList());
    return batch;
  }

  @Test
  void suspectsWaitForTheirLimitBesideFullBatches() {
    for (int n = 0; n < 4; n++) {
      addLane(2);
      addLane(0, 0);
    }
    Lines.Batch suspects = expect(2, 2);
    expect(0, 0, 0, 0);
    expect(0, 0, 0, 0);
    assertNull(lines.next(true));
    lines.release(suspects);
    expect(2, 2);
  }

  @Test
  void lineKeepsItsTurnWhileItsLanesAreGivenBack() {
    lines.remove(addLane(2));
    addLane(0);
    addLane(2);
    expect(2);
  }

  @Test
  void laneIsCutWhereItsLimitChanges() {
    addLane(0, 2, 0);
    addLane(0);
    expect(0, 0);
  }
}
