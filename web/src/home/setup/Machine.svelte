<script lang="ts">
  import { untrack } from 'svelte';
  import type { SiteForm } from '../../../../src/energy/provider-page/site-form.ts';
  import type { MachineFacts } from '../../../../src/energy/provider-page/types.ts';
  import { bytes } from '../../../../src/util/format.ts';
  import { get } from '../../data/api.ts';
  import NumberInput from '../../design/NumberInput.svelte';
  import StartAtBoot from '../StartAtBoot.svelte';
  import NumberField from './NumberField.svelte';

  /** The machine's name, and how much of it training may use. */
  let { form = $bindable(), isNew }: { form: SiteForm; isNew: boolean } = $props();
  let facts = $state.raw<MachineFacts>();
  let hasFailed = $state(false);
  get<MachineFacts>('/v1/home/machine').then((answer) => (facts = answer), () => (hasFailed = true));
  // A setting that is in use stays visible without its hardware, so that it can be turned off.
  const stored = untrack(() => ({ ...form.machine }));
  const offersGpu = $derived(facts?.hasGpu ?? hasFailed);
  const offersPowerSearch = $derived((facts?.hasNvidiaGpu ?? hasFailed) || stored.gpuPowerSearch === true);
  const temperatureC = $derived(facts?.temperatureC ?? null);
  const offersTemperature = $derived(temperatureC !== null || hasFailed || typeof stored.maxDeviceTemperatureC === 'number');
</script>

<div class="labelled">
  <label for="machine-name">Name</label>
  <input id="machine-name" class="field" required maxlength="63" autocomplete="off" aria-describedby="machine-name-hint" bind:value={form.name} />
  <span id="machine-name-hint" class="muted small">Choose one, such as “Attic PC”. The people you train for will see it.</span>
</div>
{#if form.machine !== undefined}
  <div class="group">
    <h2>Hardware</h2>
    {#if facts !== undefined}
      <dl>{#each facts.parts as [part, found] (part)}<dt class="muted">{part}</dt><dd>{found}</dd>{/each}</dl>
      {#if !facts.hasGpu}<p class="muted small">Without a usable graphics card, the processor trains. That suits only small models.</p>{/if}
    {:else}
      <p class="muted" role="status">{hasFailed ? 'The hardware could not be read.' : 'Looking for a graphics card…'}</p>
    {/if}
    {#if offersGpu}
      <div class="labelled">
        <label for="machine-device">Train on</label>
        <select id="machine-device" class="field" bind:value={form.machine.device}>
          <option value="auto">Graphics card, if it works</option>
          <option value="cpu">Processor only</option>
        </select>
      </div>
    {/if}
    <NumberInput class="labelled" label="Processor threads" isWhole min={1} max={1024} placeholder={facts === undefined ? 'all' : `all ${facts.threads}`} hint="Fewer leave more for your own programs." bind:value={form.machine.threads} />
    {#if form.machine.device === 'auto'}
      {#if offersGpu}<label class="check"><input type="checkbox" bind:checked={form.machine.yieldGpu} />Pause while a game or another program uses the graphics card</label>{/if}
      {#if offersPowerSearch}<label class="check"><input type="checkbox" bind:checked={form.machine.gpuPowerSearch} />Tune the graphics card to save energy while it trains (needs administrator rights)</label>{/if}
    {/if}
  </div>
  <div class="group">
    <h2>Limits</h2>
    <div class="fields">
      <NumberField label="Disk" unit="GB" min={1} max={1_000_000} hint="{facts === undefined ? '' : `${bytes(facts.diskUsedBytes)} in use. `}A job for a gaming PC needs about 25&nbsp;GB." bind:value={form.machine.diskGB} />
      <NumberInput class="labelled" label="Data" unit="GB per month" min={0.001} max={1_000_000} placeholder="no limit" hint="Internet upload and download together." bind:value={form.machine.monthlyDataGB} />
      {#if offersTemperature}
        <NumberInput class="labelled" label="Temperature" unit="°C" min={40} max={110} placeholder="no limit" hint="Training pauses above this. {temperatureC === null ? 'No sensor was found, so a limit has no effect.' : `Now ${Math.round(temperatureC)} °C.`}" bind:value={form.machine.maxDeviceTemperatureC} />
      {/if}
    </div>
    <p class="muted small">When a job ends, its working files are deleted. Its result and the record of your work stay.</p>
  </div>
  <div class="group">
    <h2>Sleep</h2>
    <div class="labelled">
      <label for="machine-sleep">Put this machine to sleep</label>
      <select id="machine-sleep" class="field" aria-describedby="machine-sleep-hint" bind:value={form.machine.sleep}>
        <option value="never">Never</option>
        <option value="between-windows">While it may not train</option>
        <option value="between-jobs">Also while there is no work</option>
      </select>
      <span id="machine-sleep-hint" class="muted small">
        Only after 30 minutes without use, and only if it can wake itself up. This page does not answer while the machine sleeps.
        {#if form.machine.sleep === 'between-jobs'}The machine wakes to look for work when your community plans it, or else every 45 minutes.{/if}
      </span>
    </div>
  </div>
{/if}
{#if !isNew}<StartAtBoot />{/if}

<style>
  dl {
    display: grid;
    grid-template-columns: max-content minmax(0, 1fr);
    gap: var(--s1) var(--s4);
  }
</style>
