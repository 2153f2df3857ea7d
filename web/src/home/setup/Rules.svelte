<script lang="ts">
  import type { SiteForm } from '../../../../src/energy/provider-page/site-form.ts';
  import Icon from '../../design/Icon.svelte';
  import NumberInput from '../../design/NumberInput.svelte';
  import NumberField from './NumberField.svelte';

  /** Quiet hours, the idle rule, the asking price on a market and the price of electricity. */
  let { form = $bindable() }: { form: SiteForm; isNew: boolean } = $props();
  const ENDS = [['from', 'From'], ['to', 'Until']] as const;
  const IN_CENTS = { above: 2, text: 'This is very high. For 30 cents, enter 0.30.' };
  const perHour = (perKWh: number): string => ((perKWh * form.trainW) / 1000).toFixed(2);
</script>

<div class="group">
  <h2>Quiet hours</h2>
  {#each form.quietHours as hours, i (hours)}
    <div class="window" role="group" aria-label="Quiet hours {i + 1}">
      {#each ENDS as [end, label] (end)}
        <div class="labelled">
          <label for="quiet-{end}-{i}">{label}</label>
          <!-- A time field has no 24:00. -->
          <input id="quiet-{end}-{i}" class="field" type="time" required bind:value={() => hours[end].replace('24:00', '00:00'), (time) => (hours[end] = time)} />
        </div>
      {/each}
      <button type="button" class="quiet" aria-label="Remove quiet hours {i + 1}" onclick={() => form.quietHours.splice(i, 1)}><Icon name="remove" /></button>
    </div>
    {#if hours.days !== undefined}<p class="muted small">Only on: {hours.days.join(', ')}</p>{/if}
  {:else}
    <p class="muted">The machine does not train during quiet hours, so its fans stay quiet.</p>
  {/each}
  <div><button type="button" class="button" onclick={() => form.quietHours.push({ index: null, from: '22:00', to: '06:00' })}>Add quiet hours</button></div>
  <label class="check"><input type="checkbox" bind:checked={form.idleOnly} />Train only while nobody uses this machine</label>
</div>
<div class="group">
  <h2>Price</h2>
  <NumberField label="Asking price" unit="credits per hour" min={0} max={1_000_000} hint="A community that rents out your machine pays this in its own credits. One person’s training run pays nothing." bind:value={form.pricePerHour} />
  {#if form.tariff === 'other'}
    <p class="muted">Your electricity tariff is set in site.yaml.</p>
  {:else}
    <label class="check">
      <input type="checkbox" bind:checked={() => form.tariff !== null, (isSet) => ([form.tariff, form.feedInPerKWh] = [isSet ? { perKWh: Number.NaN, currency: 'EUR' } : null, null])} />
      Show what the grid power for training costs
    </label>
    {#if form.tariff !== null}
      <div class="fields">
        <NumberField label="Electricity" unit="per kWh" min={-10_000} max={10_000} warning={/EUR|USD|GBP|CHF|AUD|CAD|NZD/.test(form.tariff.currency) ? IN_CENTS : undefined} bind:value={form.tariff.perKWh} />
        <div class="labelled">
          <label for="currency">Currency</label>
          <select id="currency" class="field" bind:value={form.tariff.currency}>
            {#each new Set([...Intl.supportedValuesOf('currency'), form.tariff.currency]) as code (code)}<option>{code}</option>{/each}
          </select>
        </div>
        <NumberInput class="labelled" label="Feed-in" unit="per kWh" min={0} max={10_000} placeholder="none" bind:value={() => form.feedInPerKWh ?? null, (value) => (form.feedInPerKWh = value)} />
      </div>
      {#if Number.isFinite(form.tariff.perKWh * form.trainW)}
        <p role="status">
          An hour of training costs {perHour(form.tariff.perKWh)} {form.tariff.currency} on grid power{form.feedInPerKWh ? `, or ${perHour(form.feedInPerKWh)} ${form.tariff.currency} of feed-in on solar power` : ''}.
          Ask your community what a credit is worth, and set your price to cover this.
        </p>
      {/if}
    {/if}
  {/if}
</div>

<style>
  .window {
    display: grid;
    grid-template-columns: 1fr 1fr auto;
    align-items: end;
    gap: var(--s2);
  }
  .window .field {
    padding: 0 var(--s1) 0 var(--s2);
  }
  .window .quiet {
    padding: 0 var(--s1);
    min-height: 2.75rem;
  }
</style>
