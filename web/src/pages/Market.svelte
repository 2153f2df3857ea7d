<script lang="ts">
  import { untrack } from 'svelte';
  import type { CommunityInfo } from '../../../src/api/schemas/community.ts';
  import type { Account as HostAccount } from '../../../src/host/new-run/schema.ts';
  import type { MarketSummary, OperatorQueue, OfferLine, Windows } from '../../../src/market/server/schema.ts';
  import { flopPerTokenOf } from '../../../src/market/core/model/throughput.ts';
  import { compact, count, integer } from '../../../src/util/format.ts';
  import { ApiError, get, postJson } from '../data/api.ts';
  import { live } from '../data/live.svelte.ts';
  import { randomId } from '../data/random-id.ts';
  import { Resource } from '../data/resource.svelte.ts';
  import { isTenant, session } from '../data/session.ts';
  import { clockOf } from '../data/text.ts';
  import Choice from '../design/Choice.svelte';
  import Command from '../design/Command.svelte';
  import Headline from '../design/Headline.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import Account from './market/Account.svelte';
  import Decisions from './market/Decisions.svelte';
  import { hardwareText } from './market/hardware.ts';
  import Introduction from './market/Introduction.svelte';
  import Offer from './market/Offer.svelte';
  import { credits, MODEL_SIZES, type ModelSize } from './market/prices.ts';
  import Rent from './market/Rent.svelte';

  /** The market page: renting and offering, all offers, capacity over the next 24 hours, and the operator's pending decisions. */
  const POLL_MS = 5_000;

  const about = new Resource<MarketSummary>();
  const offers = new Resource<readonly OfferLine[]>();
  const windows = new Resource<Windows>();
  const account = new Resource<HostAccount | null>();
  /** The description of a community server for a visitor who has not signed in. Other markets have none. */
  const described = new Resource<CommunityInfo>();
  const community = $derived(session.data === undefined ? described.data : session.data.community);
  $effect(() => void (session.problem?.status === 401 && untrack(() => described.data ?? described.load('/v1/community'))));
  let queue = $state.raw<OperatorQueue>();
  let refused = $state('');
  let size = $state<ModelSize>('100000000');

  const isOperator = $derived(session.data?.role === 'operator' && session.data.run === null);

  async function load(parameters: ModelSize) {
    await Promise.all([
      about.load('/v1/market'),
      offers.load(`/v1/market/offers?flopPerToken=${flopPerTokenOf(Number(parameters))}`),
      windows.load('/v1/market/windows'),
      session.data?.maySubmit && !isTenant() && account.load('/v1/account'),
    ]);
    queue = isOperator ? await get<OperatorQueue>('/v1/market/operator/desk').catch(() => undefined) : undefined;
  }
  $effect(() => {
    void live.reconnects;
    void session.data;
    const parameters = size;
    untrack(() => load(parameters));
    const timer = setInterval(() => void load(parameters), POLL_MS);
    return () => clearInterval(timer);
  });

  /** Sends an operator's command. @returns whether the market accepted it */
  async function decide(command: object): Promise<boolean> {
    refused = '';
    try {
      await postJson('/v1/market/operator/commands', { id: randomId(), command });
      await load(size);
      return true;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      refused = error.problem.detail;
      return false;
    }
  }

  const fingerprint = $derived(about.data?.fingerprint);
  /** The market's address as a shell argument. Clients trust a self-signed certificate by its fingerprint. */
  const address = $derived(fingerprint ? `'${location.origin}/#fingerprint=${fingerprint}'` : location.origin);
  /** A community server's pages speak of machines and jobs. */
  const words = $derived(
    community === undefined ? { island: 'island', provider: 'Provider', leases: 'Leases' } : { island: 'machine', provider: 'Machine', leases: 'Jobs' },
  );
  const islands = (n: number): string => count(n, words.island);
  const price = (micro: number | null): string => (micro === null ? '–' : credits(micro));
  const hours = $derived(windows.data?.hours ?? []);
  const maxIslands = $derived(Math.max(1, ...hours.map((hour) => hour.islands)));
</script>

{#if about.data === undefined}
  {#if about.problem !== undefined}<ErrorAlert main problem={about.problem} />{/if}
{:else}
  <Headline text="{islands(about.data.islands.offered)} on offer, and {about.data.islands.rented === 0 ? 'none' : integer(about.data.islands.rented)} rented." />
  {#if community !== undefined && session.data === undefined}<p class="muted">Have an invitation? Open its link. Do you run this server? <a href="/admin" target="_self">Sign in as the operator</a>.</p>{/if}
  <Introduction market={about.data} {community} {isOperator} isOpen={!isOperator && !isTenant()} />
  <div class="panels">
    <Rent {address} noun={words.island} {community} bind:size maySubmit={account.data?.isOwnMarket === true} changes={offers.data} />
    <Offer {address} noun={words.island} isFree={community?.isFree === true} market={about.data} offers={offers.data ?? []} />
  </div>
  {#if (offers.data ?? []).length > 0}
    <section>
      <div class="above">
        <h2>Offers</h2>
        <div class="small">
          Prices for a model of
          <Choice
            label="Model size in parameters"
            options={Object.entries(MODEL_SIZES).map(([value, name]) => ({ value: value as ModelSize, name }))}
            value={size}
            choose={(chosen) => (size = chosen)}
          />
          parameters
        </div>
      </div>
        <table>
          <thead>
            <tr>
              <th scope="col">{words.provider}</th>
              <th scope="col" class="number">Available</th>
              <th scope="col" class="number wide-only">Tokens/s</th>
              <th scope="col" class="number wraps">Credits per hour</th>
              <th scope="col" class="number wraps">Credits per million tokens</th>
              <th scope="col" class="number wide-only">g CO₂e/kWh</th>
              <th scope="col" class="number wide-only">{words.leases} completed</th>
            </tr>
          </thead>
          <tbody>
            {#each offers.data ?? [] as { provider, offer, freeIslands, tokensPerS, perMTokensMicro, leases } (provider)}
              <!-- The token price follows the speed that earlier leases were billed at, so the shown speed does too. -->
              {const speed = $derived(perMTokensMicro ? (1e6 * offer.perHourMicro) / (3_600 * perMTokensMicro) : tokensPerS)}
              <tr>
                <td>{offer.name}{#if offer.region !== null}{' '}<span class="muted">{offer.region}</span>{/if}<br /><span class="small muted">{hardwareText(offer)}</span></td>
                <td class="number">{integer(freeIslands)} of {integer(offer.islands)}</td>
                <td class="number wide-only">{speed === null ? '–' : speed < 10 ? Number(speed.toPrecision(2)) : compact(Math.round(speed))}</td>
                <td class="number">{price(offer.perHourMicro)}</td>
                <td class="number">{price(perMTokensMicro)}</td>
                <td class="number wide-only">{integer(offer.gPerKWh)}</td>
                <td class="number wide-only">{#if leases?.ended}{integer(leases.completed)} of {integer(leases.ended)}{:else}<span class="muted">No {words.leases.toLowerCase()} yet</span>{/if}</td>
              </tr>
            {/each}
          </tbody>
        </table>
    </section>
    <section>
      <h2>Availability over the next 24 hours</h2>
      <ol class="hours" aria-label="Available {words.island}s per hour">
        {#each hours as hour (hour.fromS)}
          {const label = $derived(`${clockOf(hour.fromS)}: ${islands(hour.islands)} available, from ${price(hour.cheapestMicro)} credits per hour`)}
          <li title={label}>
            <span class="hidden-text">{label}</span>
            {#if hour.islands > 0}<div class="bar" style:height="{(100 * hour.islands) / maxIslands}%"></div>{/if}
          </li>
        {/each}
      </ol>
      <p class="ends small muted" aria-hidden="true">
        <span>{hours[0] === undefined ? '' : clockOf(hours[0].fromS)}</span><span>up to {islands(maxIslands)} available</span>
        <span>{hours.length === 0 ? '' : clockOf(hours.at(-1)!.untilS)}</span>
      </p>
    </section>
  {/if}
  {#if queue !== undefined}
    <Account own={account.data?.isOwnMarket ? account.data : undefined} operate={decide} />
    {#if refused !== ''}<p role="alert">{refused}</p>{/if}
  {/if}
  {#if queue !== undefined && queue.payouts.length + queue.disputes.length > 0}
    <section>
      <h2>Pending payouts and disputes</h2>
      <Decisions {queue} changed={() => load(size)} />
    </section>
  {/if}
  <section>
    <h2>Ledger</h2>
    <p>{integer(about.data.head.number)} hash-chained records. Anyone can verify them:</p>
    <Command text="heliotrope ledger verify --market {address}" />
  </section>
{/if}

<style>
  .panels {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(24rem, 100%), 1fr));
    gap: var(--s5);
  }
  h2 + p {
    margin: var(--s2) 0;
  }
  td:first-child {
    overflow-wrap: anywhere;
  }
  .wraps {
    white-space: normal;
  }
  .above {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    justify-content: space-between;
    gap: var(--s2) var(--s5);
    margin-bottom: var(--s3);
  }
  @media (max-width: 44rem) {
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
    height: 4.5rem;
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
    border-top: 2px solid var(--training);
    background: color-mix(in srgb, var(--training) 22%, var(--page));
  }
  .ends {
    display: flex;
    justify-content: space-between;
    margin-top: var(--s1);
  }
</style>
