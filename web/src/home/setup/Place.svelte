<script lang="ts">
  import type { SiteForm } from '../../../../src/energy/provider-page/site-form.ts';
  import type { Town } from '../../../../src/energy/provider/setup/towns.ts';
  import { get, queryOf } from '../../data/api.ts';
  import { problemOf } from '../home.svelte.ts';
  import GridSignal from './GridSignal.svelte';
  import NumberField from './NumberField.svelte';
  import PlaceMap from './PlaceMap.svelte';

  /** The home's location: by town name, on a map, or as coordinates. */
  let { form = $bindable(), isNew }: { form: SiteForm; isNew: boolean } = $props();
  let name = $state('');
  let towns = $state.raw<readonly Town[]>([]);
  let notice = $state('');
  let map: PlaceMap;

  async function search() {
    const typed = name;
    const found = await get<Town[]>(`/v1/home/towns${queryOf({ name: typed || ' ' })}`).catch(problemOf);
    if (typed !== name) return;
    towns = Array.isArray(found) ? found : [];
    if (!Array.isArray(found)) notice = found.detail;
    else notice = found.length > 0 || typed.trim() === '' ? '' : 'This town is not in the list. Try its English name or a larger town nearby, or click the map.';
  }

  function choose({ label, ...location }: Town) {
    [name, towns, notice] = [label, [], ''];
    place(location);
    map.zoomIn();
  }

  function place(location: SiteForm['location']) {
    form.location = location;
    // Panels face the equator, until the owner has described them.
    for (const array of form.arrays) if (isNew && Number.isNaN(array.peakW)) array.azimuthDeg = location.latitudeDeg < 0 ? 0 : 180;
  }

  async function onEnter(event: KeyboardEvent) {
    if (event.key !== 'Enter') return;
    event.preventDefault();
    await search();
    if (towns[0] !== undefined) choose(towns[0]);
  }
</script>

<div class="labelled">
  <label for="town">Town</label>
  <input id="town" class="field" type="search" bind:value={name} oninput={search} onkeydown={onEnter} maxlength="100" autocomplete="off" placeholder="Berlin, or Portland, Maine" />
  {#if towns.length > 0}
    <ul class="actions" aria-label="Matching towns">
      {#each towns as town, i (i)}<li><button type="button" class="button" onclick={() => choose(town)}>{town.label}</button></li>{/each}
    </ul>
  {/if}
  <span class="muted small" role="status">{notice}</span>
</div>
<PlaceMap
  bind:this={map}
  location={form.location}
  pick={(position, nearest) => {
    [name, towns, notice] = ['', [], `The nearest town in the list is ${nearest.label}. Check the time zone below.`];
    place({ ...position, timeZone: nearest.timeZone });
  }}
/>
<div class="fields">
  <NumberField label="Latitude" unit="° north" min={-90} max={90} bind:value={form.location.latitudeDeg} />
  <NumberField label="Longitude" unit="° east" min={-180} max={180} bind:value={form.location.longitudeDeg} />
  <div class="labelled zone">
    <label for="time-zone">Time zone</label>
    <select id="time-zone" class="field" bind:value={form.location.timeZone}>
      {#each new Set([...Intl.supportedValuesOf('timeZone'), 'UTC', form.location.timeZone].sort()) as zone (zone)}<option>{zone}</option>{/each}
    </select>
  </div>
</div>
<GridSignal bind:form {isNew} />
<p class="muted small">
  The search and the map work offline. Towns above 50,000 inhabitants: <a href="https://www.geonames.org/" rel="noreferrer" target="_blank">GeoNames</a>, CC BY 4.0. Map: Natural Earth.
</p>

<style>
  ul {
    margin-top: var(--s1);
  }
  @media (max-width: 33rem) {
    .zone {
      grid-column: 1 / -1;
    }
  }
  li .button {
    white-space: normal;
  }
</style>
