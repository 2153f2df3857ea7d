<script lang="ts">
  import type { CommunityInfo } from '../../../../src/api/schemas/community.ts';
  import { MICRO } from '../../../../src/market/core/ledger/money.ts';
  import { flopPerTokenOf } from '../../../../src/market/core/model/throughput.ts';
  import type { QuoteView } from '../../../../src/market/server/schema.ts';
  import { abbreviatedList, compact, count } from '../../../../src/util/format.ts';
  import { ApiError, postJson } from '../../data/api.ts';
  import { isCommunityOperator, isTenant } from '../../data/session.ts';
  import Command from '../../design/Command.svelte';
  import NumberInput from '../../design/NumberInput.svelte';
  import Panel from './Panel.svelte';
  import { credits, MODEL_SIZES, type ModelSize } from './prices.ts';

  /** Quotes an order, and leads to the run that places it. `changes` is replaced whenever the offers are reloaded. */
  let { address, noun, community, size = $bindable(), maySubmit, changes }: { address: string; noun: string; community: CommunityInfo | undefined; size: ModelSize; maySubmit: boolean; changes: unknown } = $props();
  const flopPerToken = $derived(flopPerTokenOf(Number(size)));
  let islands = $state<number | null>(1);
  let hours = $state<number | null>(1);
  let quote = $state.raw<QuoteView>();
  let refusal = $state('');
  const isValid = $derived([islands, hours].every(Number.isFinite));
  /** The quote plus a fifth, since prices may rise before the order is placed. */
  const budget = $derived(Math.max(0.01, Math.ceil((120 * (quote?.costMicro || MICRO)) / MICRO) / 100));

  $effect(() => {
    void changes;
    if (!isValid) return;
    let isCurrent = true;
    const fromS = Math.floor(Date.now() / 1_000);
    postJson<QuoteView>('/v1/market/quote', { islands, flopPerToken, hours: { fromS, untilS: fromS + Math.round(3_600 * hours!) } }).then(
      (answer) => isCurrent && ([quote, refusal] = [answer, '']),
      (error) => isCurrent && (refusal = error instanceof ApiError ? error.problem.detail : String(error)),
    );
    return () => (isCurrent = false);
  });
</script>

<Panel title={community === undefined ? 'Rent islands' : 'Estimate a job'}>
  {#snippet fields()}
    <NumberInput label={community === undefined ? 'Islands' : 'Machines'} min={1} max={100} isWhole bind:value={islands} />
    <NumberInput label="Hours" min={0.1} max={48} bind:value={hours} />
    <label class="form-field">
      Model parameters
      <select class="field" bind:value={size}>
        {#each Object.entries(MODEL_SIZES) as [value, name] (value)}<option {value}>{name}</option>{/each}
      </select>
    </label>
  {/snippet}
  {#snippet result()}
    {#if !isValid}
      Enter 1 to 100 {noun}s, and 0.1 to 48 hours.
    {:else if refusal !== ''}
      {refusal}
    {:else if quote?.tokens === 0}
      No {noun}s are available now. {community === undefined ? 'An order' : 'A job'} would wait for an offer.
    {:else if quote !== undefined}
      <strong>{community?.isFree ? 'Free' : `${credits(quote.costMicro)} credits`}</strong> for about {compact(quote.tokens)} tokens, from
      {abbreviatedList([...new Set(quote.depth.filter(({ taken }) => taken > 0).map(({ name }) => name))])}.
      {#if quote.filled < 0.99}Only {Math.floor(100 * quote.filled)} % of {count(islands!, noun)} is available for that time.{/if}
    {/if}
  {/snippet}
  {#if isTenant()}
    <p class="small muted">Upload data to get a quote for your own job.</p>
    <a class="button primary" href="/new">New job</a>
  {:else if isCommunityOperator()}
    <p class="small muted">The people whom you invite can upload data and submit jobs.</p>
    <a class="button primary" href="/admin/people">Invite people</a>
  {:else if community !== undefined}
    <p class="small muted">Tenants join by invitation. Ask the operator for a link and open it in this browser. You can then upload data and submit jobs.</p>
  {:else if maySubmit}
    <p class="small muted">Upload data, set a budget and start. You pay for merged work, and unused credits are refunded.</p>
    <a class="button primary" href="/new?on=market&islands={isValid ? islands : 1}">New run on rented islands</a>
  {:else}
    <p class="small muted">Run this on your machine, open its link and choose New run:</p>
    <Command text="heliotrope serve --host 0.0.0.0 --market {address}" />
    <p class="small muted">Or, with a run file:</p>
    <Command text="heliotrope train run.yaml --on market --market {address} --islands {isValid ? islands : 1} --budget {budget}" />
  {/if}
</Panel>
