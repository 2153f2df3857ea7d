<script lang="ts">
  import { stepScaleOf } from '../../../../src/api/schemas/progress.ts';
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import { bytes } from '../../charts/curves.ts';
  import { trafficText } from '../../data/text.ts';

  /** Traffic per island, compared with data-parallel training. */
  const { run }: { run: Run } = $props();
  const { sentPerIsland, initialPerIsland, dataParallelPerIsland: usual } = $derived(run.bytes);
  const sent = $derived(Math.max(0, sentPerIsland - (initialPerIsland ?? 0)));
</script>

<section>
  <h2>Traffic per island</h2>
  {#if sent === 0 || usual === 0}
    <p class="muted">{run.merges > 0 ? 'Not available here: only the host of the run records traffic.' : run.nextMergeStep === null ? 'No merges took place.' : `No traffic yet: the first merge is at step ${stepScaleOf(run)(run.nextMergeStep)}.`}</p>
  {:else}
    <p>{trafficText(sent, usual)}</p>
    <dl>
      <div><dt>This run</dt><dd data-figure="sent">{bytes(sent)}</dd><dd class="bar ours" aria-hidden="true" style:width="max(3px, {(100 * sent) / Math.max(sent, usual)}%)"></dd></div>
      <div><dt>Data-parallel</dt><dd>{bytes(usual)}</dd><dd class="bar" aria-hidden="true" style:width="{(100 * usual) / Math.max(sent, usual)}%"></dd></div>
    </dl>
    {#if run.energy?.parts.networkWh === 0 && !run.simulation}
      <p class="small muted">These islands shared one machine, so none of this traffic used a network.</p>
    {/if}
    {#if initialPerIsland}
      <p class="small muted">Both also need the initial download of the model and data: {bytes(initialPerIsland)}.</p>
    {:else if !run.simulation}
      <p class="small muted">This run's figure includes the initial download of the model.</p>
    {/if}
  {/if}
</section>

<style>
  p {
    margin: var(--s1) 0 var(--s5);
  }
  div {
    display: grid;
    grid-template-columns: 1fr auto;
    gap: var(--s1);
    margin-bottom: var(--s5);
  }
  dt {
    color: var(--muted);
  }
  dd {
    font-weight: 500;
  }
  .bar {
    grid-column: 1 / -1;
    height: 22px;
    background: var(--line-strong);
  }
  .ours {
    background: var(--training);
  }
</style>
