<script lang="ts">
  import type { SiteForm } from '../../../../src/provider-page/site-form.ts';
  import type { MachineFacts } from '../../../../src/provider-page/types.ts';
  import { bytes } from '../../../../src/util/format.ts';
  import { get } from '../../data/api.ts';
  import NumberInput from '../../design/NumberInput.svelte';
  import StartAtBoot from '../StartAtBoot.svelte';
  import NumberField from './NumberField.svelte';

  /** The machine's name, and how much of it training may use. */
  let { form = $bindable(), isNew }: { form: SiteForm; isNew: boolean } = $props();
  let facts = $state.raw<MachineFacts>();
  // The fields work without these facts.
  get<MachineFacts>('/v1/home/machine').then((answer) => (facts = answer), () => {});
  const temperatureHint = $derived(
    facts === undefined ? '' : facts.temperatureC === null ? 'No sensor was found, so a limit has no effect.' : `Now ${Math.round(facts.temperatureC)} °C.`,
  );
</script>

<div class="labelled">
  <label for="machine-name">Name</label>
  <input id="machine-name" class="field" required maxlength="63" autocomplete="off" placeholder="Attic PC" aria-describedby="machine-name-hint" bind:value={form.name} />
  <span id="machine-name-hint" class="muted small">Hosts and tenants see this name.</span>
</div>
{#if form.machine !== undefined}
  <div class="group">
    <h2>Device</h2>
    <div class="fields">
      <div class="labelled">
        <label for="machine-device">Train on</label>
        <select id="machine-device" class="field" bind:value={form.machine.device}>
          <option value="auto">GPU, if one works</option>
          <option value="cpu">CPU only</option>
        </select>
      </div>
      <NumberInput class="labelled" label="CPU threads" isWhole min={1} max={1024} placeholder={facts === undefined ? 'all' : `all ${facts.threads}`} bind:value={form.machine.threads} />
    </div>
    {#if form.machine.device === 'auto'}
      <label class="check"><input type="checkbox" bind:checked={form.machine.yieldGpu} />Pause while a game or another program uses the GPU</label>
      <label class="check"><input type="checkbox" bind:checked={form.machine.gpuPowerSearch} />Search for the NVIDIA power limit that uses the least energy (needs root)</label>
    {/if}
  </div>
  <div class="group">
    <h2>Limits</h2>
    <div class="fields">
      <NumberField label="Disk" unit="GB" min={1} max={1_000_000} hint="{facts === undefined ? '' : `${bytes(facts.diskUsedBytes)} in use. `}LoRA on an 8 B model needs about 25 GB." bind:value={form.machine.diskGB} />
      <NumberInput class="labelled" label="Data" unit="GB per month" min={0.001} max={1_000_000} placeholder="no limit" hint="Upload and download together." bind:value={form.machine.monthlyDataGB} />
      <NumberInput class="labelled" label="Temperature" unit="°C" min={40} max={110} placeholder="no limit" hint="Of the GPU or CPU. {temperatureHint}" bind:value={form.machine.maxDeviceTemperatureC} />
    </div>
    <p class="muted small">A finished run’s checkpoints and data are deleted. Receipts and results stay.</p>
  </div>
  <div class="group">
    <h2>Sleep</h2>
    <div class="labelled">
      <label for="machine-sleep">Suspend this machine</label>
      <select id="machine-sleep" class="field" aria-describedby="machine-sleep-hint" bind:value={form.machine.sleep}>
        <option value="never">Never</option>
        <option value="between-windows">While it may not train</option>
        <option value="between-jobs">Also while the market has no work</option>
      </select>
      <span id="machine-sleep-hint" class="muted small">
        Only after 30 minutes without use, and only with a wake timer. This page does not answer while the machine sleeps.
        {#if form.machine.sleep === 'between-jobs'}The machine wakes to look for work when the server plans it, or else every 45 minutes.{/if}
      </span>
    </div>
  </div>
{/if}
{#if !isNew}<StartAtBoot />{/if}
