<script lang="ts">
  import { MIDAS_REGIONS, REGION_NAMES, regionAt, regionText } from '../../../../src/energy/grid/regions.ts';
  import type { SiteForm } from '../../../../src/provider-page/site-form.ts';

  /** The source of the grid's emission rates. A new home's follows its location, until the owner chooses one. */
  let { form = $bindable(), isNew }: { form: SiteForm; isNew: boolean } = $props();
  const proposed = $derived(regionAt(form.location));
  const shown = $derived(form.gridRegion ?? proposed ?? 'none');
  const isPlaced = $derived(Number.isFinite(form.location.latitudeDeg) && Number.isFinite(form.location.longitudeDeg));
</script>

{#if isPlaced}
  <div class="labelled">
    <label for="grid-region">Grid signal</label>
    <select id="grid-region" class="field" aria-describedby="grid-region-hint" disabled={shown === 'other'} bind:value={() => shown, (region) => (form.gridRegion = region)}>
      {#if shown === 'other'}<option value="other">As set in the site file</option>{/if}
      <option value="none">None</option>
      <optgroup label="California">
        {#each MIDAS_REGIONS as region (region)}<option value={region}>{REGION_NAMES[region]}</option>{/each}
      </optgroup>
      <option value="GB">{REGION_NAMES.GB}</option>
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
