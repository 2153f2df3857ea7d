<script lang="ts">
  import type { Site } from '../../../../src/report/api/islands.ts';
  import { integer } from '../../charts/curves.ts';
  import Scroll from '../../design/Scroll.svelte';

  /** How good the model is at each site, as it says: a mean hides whom the model does not serve. Those are first. */
  const { run, sites }: { run: string; sites: readonly Site[] } = $props();

  /** Less than one example in ten is not worth a word. */
  const BEHIND = 0.1;
  const MOST = 50;
  const shown = $derived(sites.slice(0, MOST));
  const classes = $derived(sites.every(({ last }) => last.accuracy !== null));
  const examples = $derived(sites.reduce((sum, { last }) => sum + last.examples, 0));
  const mean = $derived(sites.reduce((sum, { last }) => sum + (last.accuracy ?? 0) * last.examples, 0) / examples);
  const percent = (share: number | null | undefined): string => (share == null ? '–' : `${(100 * share).toFixed(1)} %`);
  const loss = (value: number | undefined): string => value?.toFixed(3) ?? '–';
  /** Of a few examples, one that is wrong is no sign: two standard errors are. */
  const behind = ({ accuracy, examples }: Site['last']): number =>
    accuracy === null ? 0 : mean - accuracy > Math.max(BEHIND, 2 * Math.sqrt((mean * (1 - mean)) / examples)) ? mean - accuracy : 0;
  const concern = ({ before, last }: Site): string =>
    before !== null && last.loss > before.loss
      ? 'worse than before the run'
      : behind(last) > 0
        ? `${Math.round(100 * behind(last))} points behind the mean`
        : '';
  const concerned = $derived(sites.filter((site) => concern(site) !== '').length);
</script>

<section>
  <h2>How good it is at each site</h2>
  <p>
    {#if concerned > 0}
      <b>{integer(concerned)} of {integer(sites.length)} {concerned === 1 ? 'is' : 'are'} served worse.</b>
    {/if}
    Each site measures the model on examples of its own that it holds out. Other sites do not see this.
  </p>
  <Scroll label="How good the model is at each site">
    <table>
      <thead>
        <tr>
          <th scope="col">Site</th>
          <th scope="col" class="number">Examples</th>
          {#if classes}
            <th scope="col" class="number">Right before</th>
            <th scope="col" class="number">Right now</th>
          {/if}
          <th scope="col" class="number">Loss before</th>
          <th scope="col" class="number">Loss now</th>
          <th scope="col"><span class="hidden-text">What stands out</span></th>
        </tr>
      </thead>
      <tbody>
        {#each shown as site (site.island)}
          {@const { island, before, last } = site}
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
  {#if sites.length > MOST}<p class="muted small">The {MOST} that it serves worst, of {integer(sites.length)}.</p>{/if}
</section>

<style>
  .concern {
    white-space: nowrap;
  }
</style>
