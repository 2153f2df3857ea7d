<script lang="ts">
  import { describeLowBudget, MIN_BUDGET_DURATION_S } from '../../../../src/market/agents/bid-text.ts';
  import { MICRO } from '../../../../src/market/core/ledger/money.ts';
  import type { QuoteView } from '../../../../src/market/server/schema.ts';
  import { count } from '../../../../src/util/format.ts';
  import type { Problem } from '../../data/api.ts';
  import Message from '../../design/Message.svelte';
  import NumberInput from '../../design/NumberInput.svelte';
  import { credits } from '../market/prices.ts';
  import Cards from './Cards.svelte';
  import { ask, problemIn, problemOf } from './client.ts';
  import FieldError from './FieldError.svelte';
  import type { NewRunForm } from './form.svelte.ts';

  /** Chooses where the run gets its islands, and prices rented ones. */
  const { form }: { form: NewRunForm } = $props();
  const { entries, preview } = $derived(form);
  const account = $derived(form.account.data);
  const options = $derived([
    { id: 'local', name: 'This machine', note: "The host's CPU or GPU" },
    { id: 'invited', name: 'Invited islands', note: 'Machines that open your link' },
    { id: 'market', name: 'The market', note: 'Rented, within a budget' },
  ] as const);
  let quote = $state.raw<QuoteView>();
  let problem = $state.raw<Problem>();
  const lowBudget = $derived.by(() => {
    if (quote === undefined || quote.tokens === 0 || entries.budget === null) return undefined;
    const microPerS = quote.costMicro / (quote.filled * (quote.untilS - quote.fromS));
    // A quote is computed from rounded token prices, so its last digits are noise.
    const neededMicro = Math.ceil(Number((MIN_BUDGET_DURATION_S * microPerS).toPrecision(4)));
    const budgetMicro = Math.round(entries.budget * MICRO);
    return budgetMicro < neededMicro ? problemOf(describeLowBudget(budgetMicro, neededMicro), 'Raise it, or the run will wait for a cheaper offer.') : undefined;
  });

  $effect(() => {
    quote = undefined;
    problem = undefined;
    if (entries.on !== 'market' || !account || preview === undefined) return;
    const stale = new AbortController();
    ask<QuoteView>('/v1/account/quote', preview.order, stale.signal).then(
      (answer) => (quote = answer),
      (error) => stale.signal.aborted || (problem = problemIn(error)),
    );
    return () => stale.abort();
  });
</script>

<Cards label="Where to train" {options} bind:value={entries.on} />
{#if entries.on === 'invited'}
  <p class="muted">
    <Message text="The run's page shows the invitation link, and training begins when the islands have joined. Each downloads its part of the data. Other machines can reach a host that was started with `--host 0.0.0.0`." />
  </p>
{:else if entries.on === 'market' && account === null}
  <p class="muted"><Message text="This host knows no market. Restart it with `--with-market`, or with `--market URL`." /></p>
{:else if entries.on === 'market' && account}
  <div class="form-row">
    <NumberInput label="Budget in credits" min={0.000001} bind:value={entries.budget} />
    <p>
      You have {credits(account.availableMicro)} credits.
      {#if account.isOwnMarket}<a href="/market">Add credits</a>{:else}The market's operator can add more to <code>{account.key}</code>.{/if}
    </p>
  </div>
  {#if quote !== undefined && preview !== undefined}
    {const taken = $derived(quote.depth.filter((level) => level.taken > 0))}
    <p>
      {#if quote.tokens === 0}
        No offer suits this run now. The run would wait for one.
      {:else}
        At current prices, this run would cost <b>{credits((quote.costMicro / quote.tokens) * preview.targets)} credits</b>, from {count(new Set(taken.map(({ name }) => name)).size, 'provider')}.
        {#if quote.filled < 0.99}Only {Math.floor(100 * quote.filled)} % of the islands are available.{/if}
      {/if}
    </p>
  {/if}
  <p class="small muted">Providers can read the data that they train on. The run stops when its budget is spent, and unused credits are refunded.</p>
{/if}
{#if entries.on === 'market'}<FieldError problem={problem ?? form.account.problem ?? lowBudget} />{/if}

<style>
  .form-row p {
    overflow-wrap: anywhere;
  }
</style>
