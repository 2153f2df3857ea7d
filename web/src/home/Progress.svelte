<script lang="ts">
  import type { CurrentRun } from '../../../src/provider-page/types.ts';
  import { duration, integer } from '../../../src/util/format.ts';

  /** The current run's purpose and progress. */
  const { run }: { run: CurrentRun } = $props();
  const step = $derived(Math.min(run.step, run.totalSteps));
</script>

<div class="progress">
  <strong data-figure="Purpose">{run.purpose}</strong>
  <div class="track" role="progressbar" aria-label="Progress of the run" aria-valuemin={0} aria-valuemax={run.totalSteps} aria-valuenow={step}>
    <i style:width="{(100 * step) / run.totalSteps}%"></i>
  </div>
  <div class="spread muted small">
    <span>Step {integer(step)} of {integer(run.totalSteps)}</span>
    {#if run.remainingS !== null}<span>about {duration(run.remainingS)} of training left</span>{/if}
  </div>
</div>

<style>
  .progress {
    display: grid;
    gap: var(--s2);
  }
  .track {
    height: 0.5rem;
    overflow: hidden;
    border-radius: 999px;
    background: var(--line);
  }
  i {
    display: block;
    height: 100%;
    background: var(--training);
  }
</style>
