<script lang="ts">
  import { lossFigure } from '../../../../src/util/format.ts';
  import type { Site } from '../../../../src/api/schemas/islands.ts';
  import { integer } from '../../charts/curves.ts';
  import Scroll from '../../design/Scroll.svelte';

  /**
   * Validation results reported by each federation site, worst first. The mean alone would hide sites where the model
   * does poorly.
   */
  const { run, sites }: { run: string; sites: readonly Site[] } = $props();

  /** Accuracy gaps below 10 percentage points are not flagged. */
  const MIN_ACCURACY_GAP = 0.1;
  const MAX_ROWS = 50;
  const shown = $derived(sites.slice(0, MAX_ROWS));
  const classes = $derived(sites.every(({ last }) => last.accuracy !== null));
  const examples = $derived(sites.reduce((sum, { last }) => sum + last.examples, 0));
  const mean = $derived(sites.reduce((sum, { last }) => sum + (last.accuracy ?? 0) * last.examples, 0) / examples);
  const percent = (share: number | null | undefined): string => (share == null ? '–' : `${(100 * share).toFixed(1)} %`);
  const loss = (value: number | undefined): string => (value == null ? '–' : lossFigure(value));
  /** With few examples a gap can be noise, so it must also exceed two standard errors. */
  const behind = ({ accuracy, examples }: Site['last']): number =>
    accuracy === null ? 0 : mean - accuracy > Math.max(MIN_ACCURACY_GAP, 2 * Math.sqrt((mean * (1 - mean)) / examples)) ? mean - accuracy : 0;
  const concern = ({ before, last }: Site): string =>
    before !== null && last.loss > before.loss
      ? 'worse than before the run'
      : behind(last) > 0
        ? `${Math.round(100 * behind(last))} points below the mean`
        : '';
  const concerned = $derived(sites.filter((site) => concern(site) !== '').length);
</script>

<section>
  <h2>Validation results by site</h2>
  <p>
    {#if concerned > 0}
      <b>{integer(concerned)} of {integer(sites.length)} sites {concerned === 1 ? 'has' : 'have'} worse results.</b>
    {/if}
    Each site evaluates the model on its own validation data. Other sites cannot see these results.
  </p>
  <Scroll label="Table of validation results by site">
    <table>
      <thead>
        <tr>
          <th scope="col">Site</th>
          <th scope="col" class="number">Examples</th>
          {#if classes}
            <th scope="col" class="number">Initial accuracy</th>
            <th scope="col" class="number">Latest accuracy</th>
          {/if}
          <th scope="col" class="number">Initial loss</th>
          <th scope="col" class="number">Latest loss</th>
          <th scope="col"><span class="hidden-text">Notes</span></th>
        </tr>
      </thead>
      <tbody>
        {#each shown as site (site.island)}
          {const { island, before, last } = $derived(site)}
          <tr>
            <td><a href="/runs/{encodeURIComponent(run)}/islands/{encodeURIComponent(island)}">{island}</a></td>
            <td class="number">{integer(last.examples)}</td>
            {#if classes}
              <td class="number">{percent(before?.accuracy)}</td>
              <td class="number">{percent(last.accuracy)}</td>
            {/if}
            <td class="number">{loss(before?.loss)}</td>
            <td class="number">{loss(last.loss)}</td>
            <td class="concern">{concern(site)}</td>
          </tr>
        {/each}
      </tbody>
    </table>
  </Scroll>
  {#if sites.length > MAX_ROWS}<p class="muted small">Showing the {MAX_ROWS} worst of {integer(sites.length)} sites.</p>{/if}
</section>

<style>
  .concern {
    white-space: nowrap;
  }
</style>
