<script lang="ts">
  import type { MarketSummary, OfferLine } from '../../../../src/market/server/schema.ts';
  import { formatCredits, MICRO } from '../../../../src/market/core/ledger/money.ts';
  import { earningsOf } from '../../../../src/market/core/matching/earnings.ts';

  /** Estimates what a machine like those on offer would earn on this market, net of electricity cost. */
  const { islands, offers }: { islands: MarketSummary['islands']; offers: readonly OfferLine[] } = $props();
  let hours = $state(8);
  let powerW = $state(200);
  let kWh = $state(0.3);

  const prices = $derived(offers.map(({ offer }) => offer.perHourMicro));
  const earned = $derived(earningsOf(prices, islands, { hours, powerW, kWhMicro: kWh * MICRO }));
  const credits = (micro: number): string => formatCredits(Math.round(micro / 1_000) * 1_000);
</script>

<section>
  <h2>Estimate your earnings</h2>
  <p class="mine">
    <label>Hours per day <input class="field" type="number" min="0" max="24" bind:value={hours} /></label>
    <label>Power, W <input class="field" type="number" min="0" max="10000" step="10" bind:value={powerW} /></label>
    <label>Electricity price, credits/kWh <input class="field" type="number" min="0" max="10" step="0.01" bind:value={kWh} /></label>
  </p>
  {#if earned !== undefined}
    {@const [low, middle, high] = earned.dayMicro}
    <p>
      {#if earned.rented === 0}
        No islands are rented right now. A fully rented island would earn <strong>{credits(earned.mostMicro)} credits per day</strong> after electricity costs.
      {:else}
        <strong>{credits(middle)} credits per day</strong> after electricity costs, {credits(low)} to {credits(high)} depending on the price. At current demand, one more island would be rented
        {Math.round(100 * earned.rented)} % of the time.
      {/if}
    </p>
  {/if}
</section>

<style>
  .mine {
    display: flex;
    flex-wrap: wrap;
    gap: var(--s3) var(--s5);
    margin: var(--s3) 0;
  }
  .mine label {
    display: flex;
    flex-direction: column;
    gap: var(--s1);
    color: var(--muted);
    font-size: var(--small);
  }
  .mine input {
    width: 8rem;
    color: var(--ink);
  }
</style>
