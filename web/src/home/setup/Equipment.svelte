<script lang="ts">
  import type { SiteForm } from '../../../../src/energy/provider-page/site-form.ts';
  import Icon from '../../design/Icon.svelte';
  import NumberField from './NumberField.svelte';

  /** The solar arrays, the battery and the machine's power draw. */
  let { form = $bindable() }: { form: SiteForm; isNew: boolean } = $props();
  const DIRECTIONS = ['North', 'North-east', 'East', 'South-east', 'South', 'South-west', 'West', 'North-west'];
  // Unticking a box and ticking it again restores the values.
  let removedArrays: SiteForm['arrays'] = [];
  let removedBattery: SiteForm['battery'] = null;

  const newArray = () => ({ index: null, peakW: Number.NaN, tiltDeg: 30, azimuthDeg: form.location.latitudeDeg < 0 ? 0 : 180 });

  function setSolar(hasSolar: boolean) {
    if (!hasSolar) removedArrays = form.arrays;
    form.arrays = !hasSolar ? [] : removedArrays.length > 0 ? removedArrays : [newArray()];
  }

  function setBattery(hasBattery: boolean) {
    if (!hasBattery) removedBattery = form.battery;
    form.battery = hasBattery ? (removedBattery ?? { capacityWh: Number.NaN, reservePercent: 20 }) : null;
  }
</script>

<div class="group">
  <label class="check"><input type="checkbox" bind:checked={() => form.arrays.length > 0, setSolar} />I have solar panels</label>
  {#each form.arrays as array, i (array)}
    <div class="fields" role="group" aria-label="Roof side {i + 1}">
      <NumberField label="Peak power" unit="kWp" min={0.05} max={10_000} scale={1000} warning={{ above: 100, text: 'This is very large for a home. For 8000 W, enter 8.' }} bind:value={array.peakW} />
      <NumberField label="Tilt" unit="°, 0 is flat" min={0} max={90} bind:value={array.tiltDeg} />
      <div class="labelled">
        <label for="facing-{i}">Facing</label>
        <select id="facing-{i}" class="field" bind:value={array.azimuthDeg}>
          {#each DIRECTIONS as name, point (name)}<option value={45 * point}>{name}</option>{/each}
          {#if DIRECTIONS[array.azimuthDeg / 45] === undefined}<option value={array.azimuthDeg}>{array.azimuthDeg}° from north</option>{/if}
        </select>
      </div>
    </div>
    {#if form.arrays.length > 1}
      <div><button type="button" class="quiet" onclick={() => form.arrays.splice(i, 1)}><Icon name="remove" />Remove roof side {i + 1}</button></div>
    {/if}
  {/each}
  {#if form.arrays.length > 0 && form.arrays.length < 16}
    <div><button type="button" class="button" onclick={() => form.arrays.push(newArray())}>Add another roof side</button></div>
  {/if}
</div>
<div class="group">
  <label class="check"><input type="checkbox" bind:checked={() => form.battery !== null, setBattery} />I have a home battery</label>
  {#if form.battery !== null}
    <div class="fields">
      <NumberField label="Capacity" unit="kWh" min={0.2} max={1_000_000} scale={1000} warning={{ above: 200, text: 'This is very large for a home. For 5000 Wh, enter 5.' }} bind:value={form.battery.capacityWh} />
      <NumberField label="Reserve" unit="%" min={0} max={100} hint="Training never uses this charge." bind:value={form.battery.reservePercent} />
    </div>
  {/if}
</div>
<NumberField label="This machine at full load" unit="W" min={3} max={10_000_000} hint="About 60&nbsp;W for a laptop, 200&nbsp;W for a desktop and 450&nbsp;W for a gaming PC." bind:value={form.trainW} />
