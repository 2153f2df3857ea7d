<script lang="ts">
  import type { TaskScore } from '../../../../src/api/schemas/task-scores.ts';
  import { scoreText, taskSetupText } from '../../../../src/coordinator/report/task-text.ts';
  import Scroll from '../../design/Scroll.svelte';

  /** Scores on the run file's tasks, of the initial and the trained model. */
  const { scores }: { scores: readonly TaskScore[] } = $props();

  function change({ before, after }: TaskScore): string {
    if (before === null || after === null) return '–';
    const points = 100 * (after.value - before.value);
    return `${points > 0 ? '+' : points < 0 ? '−' : ''}${Math.abs(points).toFixed(1)}`;
  }
</script>

<section>
  <h2>Task scores</h2>
  <p>The share of correct items before and after training, with its standard error.</p>
  <Scroll label="Table of task scores">
    <table>
      <thead>
        <tr>
          <th scope="col">Task and metric</th>
          <th scope="col" class="number">Before</th>
          <th scope="col" class="number">After</th>
          <th scope="col" class="number">Change in points</th>
          <th scope="col">Setup</th>
        </tr>
      </thead>
      <tbody>
        {#each scores as score}
          <tr>
            <td class="name">{score.task} <span class="muted">{score.metric.replace(',', ', ')}</span></td>
            <td class="number">{scoreText(score.before)}</td>
            <td class="number"><b>{scoreText(score.after)}</b></td>
            <td class="number">{change(score)}</td>
            <td class="muted">{taskSetupText(score)}</td>
          </tr>
        {/each}
      </tbody>
    </table>
  </Scroll>
</section>

<style>
  td:not(.name) {
    white-space: nowrap;
  }
</style>
