<script lang="ts">
  import type { SiteForm } from '../../../../src/energy/provider-page/site-form.ts';
  import type { MeterKind } from '../../../../src/energy/provider-page/types.ts';
  import { get } from '../../data/api.ts';
  import { problemOf } from '../home.svelte.ts';
  import Refusal from '../Refusal.svelte';
  import Meter from './Meter.svelte';

  /** The home's meters, and the MQTT broker for Home Assistant. */
  let { form = $bindable() }: { form: SiteForm; isNew: boolean } = $props();
  const request = get<MeterKind[]>('/v1/home/meters');
  const peakW = $derived(form.arrays.reduce((sum, array) => sum + array.peakW, 0));
  let removedBroker: SiteForm['mqtt'] = null;

  function add(select: HTMLSelectElement) {
    form.meters.push({ index: null, template: select.value, settings: {} });
    select.value = '';
  }

  function setBroker(hasBroker: boolean) {
    if (!hasBroker) removedBroker = form.mqtt;
    form.mqtt = hasBroker ? (removedBroker ?? { url: '', user: '', password: '' }) : null;
  }
</script>

{#await request then kinds}
  {#each form.meters as meter, i (meter)}
    <Meter bind:meter={form.meters[i]!} kind={kinds.find(({ template }) => template === meter.template)} location={form.location} {peakW} remove={() => form.meters.splice(i, 1)} />
  {/each}
  {#if form.meters.length < 16}
    <div class="labelled">
      <label for="meter-kind">{form.meters.length === 0 ? 'Meter, inverter or energy manager' : 'Another meter'}</label>
      <select id="meter-kind" class="field" onchange={({ currentTarget }) => add(currentTarget)}>
        <option value="">{form.meters.length === 0 ? 'No meter' : 'Choose…'}</option>
        {#each kinds.toSorted((a, b) => a.name.localeCompare(b.name)) as { template, name } (template)}<option value={template}>{name}</option>{/each}
      </select>
    </div>
  {/if}
{:catch error}
  <Refusal problem={problemOf(error)} />
{/await}
<div class="group">
  <label class="check"><input type="checkbox" bind:checked={() => form.mqtt !== null, setBroker} />Show this machine in Home Assistant, through an MQTT broker</label>
  {#if form.mqtt !== null}
    <div class="labelled">
      <label for="broker">Broker</label>
      <input id="broker" class="field" required maxlength="290" autocapitalize="off" placeholder="mqtt://homeassistant.local:1883" bind:value={form.mqtt.url} />
    </div>
    <div class="fields">
      <div class="labelled">
        <label for="broker-user">User name</label>
        <input id="broker-user" class="field" maxlength="200" autocomplete="off" autocapitalize="off" bind:value={form.mqtt.user} />
      </div>
      <div class="labelled">
        <label for="broker-password">Password</label>
        <input id="broker-password" class="field" type="password" maxlength="300" autocomplete="new-password" bind:value={form.mqtt.password} />
        <span class="muted small">Leave it empty to keep a saved one.</span>
      </div>
    </div>
  {/if}
</div>
