<script lang="ts">
  import { formatCredits, MICRO } from '../../../../src/market/core/ledger/money.ts';
  import { earningsOf } from '../../../../src/market/core/matching/earnings.ts';
  import type { MarketSummary, OfferLine } from '../../../../src/market/server/schema.ts';
  import Command from '../../design/Command.svelte';
  import NumberInput from '../../design/NumberInput.svelte';
  import Panel from './Panel.svelte';
  import { creditRange, credits } from './prices.ts';

  /** Estimates a machine's earnings after electricity and the market's fee, and gives the command that offers it. */
  const { address, noun, isFree, market, offers }: { address: string; noun: string; isFree: boolean; market: MarketSummary; offers: readonly OfferLine[] } = $props();
  /** The default of `heliotrope provide --price`. */
  const DEFAULT_PRICE_MICRO = 50_000;
  let price = $state<number | null>(null);
  let hours = $state<number | null>(8);
  let powerW = $state<number | null>(200);
  let kWh = $state<number | null>(null);

  const prices = $derived(offers.map(({ offer }) => offer.perHourMicro).sort((a, b) => a - b));
  const medianMicro = $derived(prices[Math.round((prices.length - 1) / 2)] ?? DEFAULT_PRICE_MICRO);
  const priceMicro = $derived(price === null ? medianMicro : Math.round(price * MICRO));
  const isValid = $derived([priceMicro, hours, powerW, kWh ?? 0].every(Number.isFinite));
  const earned = $derived(
    earningsOf([priceMicro * (1 - market.feePermille / 1_000)], market.islands, { hours: hours!, powerW: powerW!, kWhMicro: (kWh ?? 0) * MICRO })!,
  );
  const dailyKWh = $derived(Number(((hours! * powerW!) / 1_000).toPrecision(3)));
  const others = $derived(prices.length === 0 ? undefined : (creditRange(prices[0]!, prices.at(-1)!) ?? credits(medianMicro)));
</script>

<Panel title="Offer your machine">
  {#snippet fields()}
    {#if !isFree}<NumberInput label="Your price, credits/hour" min={0} max={1_000_000} placeholder={credits(medianMicro)} bind:value={price} />{/if}
    <NumberInput label="Hours per day" min={0} max={24} bind:value={hours} />
    <NumberInput label="Power, W" min={0} isWhole bind:value={powerW} />
    {#if !isFree}<NumberInput label="Electricity, credits/kWh" min={0} bind:value={kWh} />{/if}
  {/snippet}
  {#snippet result()}
    {#if !isValid}
      Enter a valid number in each field.
    {:else if isFree}
      Providers are not paid here. A fully used {noun} would donate <strong>{dailyKWh} kWh per day</strong>.
    {:else}
      A fully rented {noun} would {earned.mostMicro < 0 ? 'lose' : 'earn'} <strong>{credits(Math.abs(earned.mostMicro))} credits per day</strong>
      {kWh === null ? 'before' : 'after'} electricity costs{market.feePermille === 0 ? '' : `, and after the ${market.feePermille / 10} % fee`}.
      {#if kWh === null}It would use {dailyKWh} kWh per day: enter your price for electricity.{/if}
      {#if earned.rented === 0}No {noun}s are rented right now.{:else}At current demand, it would be rented {Math.round(100 * earned.rented)} % of the time.{/if}
      {#if others !== undefined}Other providers ask {others} per hour.{/if}
    {/if}
  {/snippet}
  <p class="small muted">Run this on the machine. It trains only when your energy rules allow:</p>
  <Command text="heliotrope provide --market {address}{isFree ? '' : ` --price ${Number.isNaN(priceMicro) ? 'PRICE' : formatCredits(priceMicro)}`}" />
  {#if market.providers === 'approved'}<p class="small muted">The machine gets work once the operator has approved it. Tell the operator the ID that the command prints.</p>{/if}
</Panel>
