<script lang="ts">
  import { MIDAS_REGIONS, REGION_NAMES, regionAt, regionText } from '../../../../src/energy/grid/regions.ts';
  import type { SiteForm } from '../../../../src/energy/provider-page/site-form.ts';

  /** The source of the grid's emission rates. A new home's follows its location, until the owner chooses one. */
  let { form = $bindable(), isNew }: { form: SiteForm; isNew: boolean } = $props();
  const proposed = $derived(regionAt(form.location));
  const shown = $derived(form.gridRegion ?? proposed ?? 'none');
  // Only the regions around the home are offered, and the one that is already chosen.
  const offersCalifornia = $derived(MIDAS_REGIONS.some((region) => region === proposed || region === shown));
</script>

{#if proposed !== undefined || shown !== 'none'}
  <div class="labelled">
    <label for="grid-region">Your electricity grid</label>
    <select id="grid-region" class="field" aria-describedby="grid-region-hint" disabled={shown === 'other'} bind:value={() => shown, (region) => (form.gridRegion = region)}>
      {#if shown === 'other'}<option value="other">As set in the site file</option>{/if}
      <option value="none">Do not use live grid data</option>
      {#if offersCalifornia}
        {#each MIDAS_REGIONS as region (region)}<option value={region}>{REGION_NAMES[region]}</option>{/each}
      {/if}
      {#if proposed === 'GB' || shown === 'GB'}<option value="GB">{REGION_NAMES.GB}</option>{/if}
    </select>
    {#if shown !== 'other'}
      <span id="grid-region-hint" class="muted small">
        {regionText(shown)}
        {#if proposed !== undefined && proposed !== shown}
          This location suggests {REGION_NAMES[proposed]}.
        {:else if isNew && shown !== 'none' && shown !== 'GB'}
          The borders are approximate: choose the utility that delivers your power.
        {/if}
      </span>
    {/if}
  </div>
{/if}
