<script lang="ts">
  import type { MarketSummary, OperatorQueue, OfferLine, Windows } from '../../../src/market/server/schema.ts';
  import { formatCredits } from '../../../src/market/core/ledger/money.ts';
  import { flopPerTokenOf } from '../../../src/market/core/model/throughput.ts';
  import { integer } from '../charts/curves.ts';
  import { ApiError, get, postJson } from '../data/api.ts';
  import { live } from '../data/live.svelte.ts';
  import { Resource } from '../data/resource.svelte.ts';
  import { clockOf } from '../data/text.ts';
  import Choice from '../design/Choice.svelte';
  import Command from '../design/Command.svelte';
  import Headline from '../design/Headline.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import Earn from './market/Earn.svelte';

  /** The market page: offers, capacity over the next 24 hours, and the operator's pending decisions. */
  const SIZES = { '10000000': '10 M', '100000000': '100 M', '1000000000': '1 B' } as const;
  type Size = keyof typeof SIZES;
  const POLL_MS = 5_000;

  const about = new Resource<MarketSummary>();
  const offers = new Resource<readonly OfferLine[]>();
  const windows = new Resource<Windows>();
  let queue = $state.raw<OperatorQueue>();
  let refused = $state('');
  let size = $state<Size>('100000000');

  async function load(parameters: Size) {
    await Promise.all([
      about.load('/v1/market'),
      offers.load(`/v1/market/offers?flopPerToken=${flopPerTokenOf(Number(parameters))}`),
      windows.load('/v1/market/windows'),
    ]);
    // Only the operator may read this queue.
    queue = await get<OperatorQueue>('/v1/market/operator/desk').catch(() => undefined);
  }
  $effect(() => {
    void live.reconnects;
    const parameters = size;
    void load(parameters);
    const timer = setInterval(() => void load(parameters), POLL_MS);
    return () => clearInterval(timer);
  });

  async function decide(command: object) {
    refused = '';
    try {
      await postJson('/v1/market/operator/commands', { id: crypto.randomUUID(), command });
      await load(size);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      refused = error.problem.detail;
    }
  }

  /**
   * An HTTPS market may be self-signed. Its full URL then includes a certificate fingerprint that this page does not
   * know.
   */
  const address = location.protocol === 'https:' ? 'URL' : location.origin;
  const islands = (n: number): string => `${integer(n)} island${n === 1 ? '' : 's'}`;
  const price = (micro: number | null): string => (micro === null ? '–' : formatCredits(Math.ceil(micro)));
  const hours = $derived(windows.data?.hours ?? []);
  const maxIslands = $derived(Math.max(1, ...hours.map((hour) => hour.islands)));
</script>

{#if about.data === undefined}
  {#if about.problem !== undefined}<ErrorAlert main problem={about.problem} />{/if}
{:else}
  <Headline text="{islands(about.data.islands.offered)} on offer, and {about.data.islands.rented === 0 ? 'none' : integer(about.data.islands.rented)} rented." />
  {#if (offers.data ?? []).length === 0}
    <section>
      <h2>Offer the first island</h2>
      <Command text="heliotrope provide --market {address}" />
    </section>
  {:else}
    <section>
      <div class="above">
        <h2>Offers</h2>
        <div class="small">
          Prices for a model of
          <Choice
            label="Model size in parameters"
            options={Object.entries(SIZES).map(([value, name]) => ({ value: value as Size, name }))}
            value={size}
            choose={(chosen) => (size = chosen)}
          />
          parameters
        </div>
      </div>
        <table>
          <thead>
            <tr>
              <th scope="col">Name</th>
              <th scope="col" class="number">Available</th>
              <th scope="col" class="number">Credits/M tokens</th>
              <th scope="col" class="number">g CO₂e/kWh</th>
              <th scope="col" class="number wide-only">Reliability</th>
            </tr>
          </thead>
          <tbody>
            {#each offers.data ?? [] as { provider, offer, freeIslands, perMTokensMicro, reliability } (provider)}
              <tr>
                <td>{offer.name}{#if offer.region !== null}{' '}<span class="muted">{offer.region}</span>{/if}</td>
                <td class="number">{integer(freeIslands)} of {integer(offer.islands)}</td>
                <td class="number">{price(perMTokensMicro)}</td>
                <td class="number">{integer(offer.gPerKWh)}</td>
                <td class="number wide-only">{Math.round(100 * reliability)} %</td>
              </tr>
            {/each}
          </tbody>
        </table>
    </section>
    <section>
      <h2>Availability over the next 24 hours</h2>
      <ol class="hours" aria-label="Available islands per hour">
        {#each hours as hour (hour.fromS)}
          {@const label = `${clockOf(hour.fromS)}: ${islands(hour.islands)} available, from ${price(hour.cheapestMicro)} credits per hour`}
          <li title={label}>
            <span class="hidden-text">{label}</span>
            <div class="bar" style:height="{(100 * hour.islands) / maxIslands}%"></div>
          </li>
        {/each}
      </ol>
      <p class="ends small muted" aria-hidden="true">
        <span>{hours[0] === undefined ? '' : clockOf(hours[0].fromS)}</span><span>up to {islands(maxIslands)} available</span>
        <span>{hours.length === 0 ? '' : clockOf(hours.at(-1)!.untilS)}</span>
      </p>
    </section>
  {/if}
  {#if offers.data !== undefined && offers.data.length > 0}<Earn islands={about.data.islands} offers={offers.data} />{/if}
  {#if queue !== undefined}
    <section>
      <h2>Pending payouts and disputes</h2>
      {#if refused !== ''}<p role="alert">{refused}</p>{/if}
      {#if queue.payouts.length + queue.disputes.length === 0}<p class="muted">Nothing is pending.</p>{/if}
      <ul>
        {#each queue.payouts as { id, amountMicro, to } (id)}
          <li class="decision">
            <span>{formatCredits(amountMicro)} credits to {to}</span>
            <button type="button" onclick={() => decide({ kind: 'end-payout', payout: id, paid: true })}>Mark as paid</button>
            <button type="button" class="quiet" onclick={() => decide({ kind: 'end-payout', payout: id, paid: false })}>Reject</button>
          </li>
        {/each}
        {#each queue.disputes as { id, coveredMicro, owedMicro, objection, answer } (id)}
          <li class="decision">
            <span>
              {formatCredits(coveredMicro + owedMicro)} credits disputed. Tenant's evidence: {objection?.evidence ?? '–'}. Provider's response: {answer ?? 'none yet'}.
            </span>
            <button type="button" onclick={() => decide({ kind: 'decide', payment: id, paid: true })}>Pay the provider</button>
            <button type="button" onclick={() => decide({ kind: 'decide', payment: id, paid: false })}>Deny payment</button>
          </li>
        {/each}
      </ul>
    </section>
  {/if}
  <section>
    <h2>Ledger</h2>
    <p>{integer(about.data.head.number)} hash-chained records. Anyone can verify them:</p>
    <Command text="heliotrope ledger verify --market {address}" />
  </section>
{/if}

<style>
  .above {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    justify-content: space-between;
    gap: var(--s2) var(--s5);
    margin-bottom: var(--s3);
  }
  @media (max-width: 34rem) {
    .wide-only {
      display: none;
    }
    th,
    td {
      padding-right: var(--s2);
    }
  }
  .hours {
    display: flex;
    align-items: flex-end;
    gap: 2px;
    height: 6rem;
    margin: var(--s4) 0 0;
    padding: 0;
    list-style: none;
  }
  .hours li {
    display: flex;
    flex: 1;
    align-items: flex-end;
    height: 100%;
    border-bottom: 1px solid var(--line);
  }
  .bar {
    width: 100%;
    background: var(--training);
  }
  .ends {
    display: flex;
    justify-content: space-between;
    margin-top: var(--s1);
  }
  .decision {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s2) var(--s4);
    padding: var(--s3) 0;
    border-top: 1px solid var(--line);
  }
  .decision span {
    flex: 1 1 20rem;
  }
</style>
