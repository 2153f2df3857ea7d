<script lang="ts">
  import type { Rental } from '../../../../src/market/server/schema.ts';
  import { formatCredits } from '../../../../src/market/core/ledger/money.ts';
  import { duration, gramsCO2e, integer, watthours } from '../../charts/curves.ts';
  import { live } from '../../data/live.svelte.ts';
  import Message from '../../design/Message.svelte';
  import Scroll from '../../design/Scroll.svelte';
  import Sources, { type BySource } from '../../design/Sources.svelte';

  /** The run's bids and leases on a market, with their status and cost. Receipts' emissions are location-based. */
  const { rental, showsEmissions }: { rental: Rental; showsEmissions: boolean } = $props();
  const { deployment, bids, leases } = $derived(rental);
  const spentMicro = $derived(leases.reduce((sum, { billedMicro }) => sum + billedMicro, 0));
  const pendingMicro = $derived(leases.reduce((sum, each) => sum + (each.verification?.method === 'steps' ? (each.pendingMicro ?? 0) : 0), 0));
  const sumOf = (wh: BySource): number => wh.pv + wh.battery + wh.grid + wh.unallocated;
  const within = (atS: number | null): string => (atS === null ? '' : ` In ${duration(Math.max(0, atS - live.nowMs / 1_000))}.`);
</script>

<section>
  <h2>Rented islands</h2>
  <p>
    {formatCredits(spentMicro)} credits spent{pendingMicro > 0 ? ` (${formatCredits(pendingMicro)} of them held for verification)` : ''}, {formatCredits(deployment.availableMicro)} remaining in escrow.
    {#if deployment.standing.next !== null}<Message text={deployment.standing.next.what} />{within(deployment.standing.next.atS)}{/if}
  </p>
  {#if leases.length + bids.length > 0}
    <Scroll label="Rented islands">
      <table>
        <thead>
          <tr>
            <th scope="col">Provider</th>
            <th scope="col">State</th>
            <th scope="col" class="number">Tokens</th>
            <th scope="col" class="number">Credits</th>
            <th scope="col" class="number">Energy</th>
            {#if showsEmissions}<th scope="col" class="number">Emissions</th>{/if}
          </tr>
        </thead>
        <tbody>
          {#each leases as { id, name, tokens, billedMicro, gPerKWh, energy, standing } (id)}
            <tr>
              <td>{name}</td>
              <td>{standing.next?.what ?? standing.reason}{within(standing.next?.atS ?? null)}</td>
              <td class="number">{integer(tokens)}</td>
              <td class="number">{formatCredits(billedMicro)}</td>
              <td class="number">
                {#if energy === null}–{:else}{watthours(sumOf(energy.computeWh))}<Sources wh={energy.computeWh} small />{/if}
              </td>
              {#if showsEmissions}<td class="number">{energy === null ? `${integer(gPerKWh)} g/kWh` : gramsCO2e(energy.gCO2e)}</td>{/if}
            </tr>
          {/each}
          {#each bids as { id, name, perMTokensMicro, gPerKWh } (id)}
            <tr>
              <td>{name}</td>
              <td>Bids {formatCredits(Math.ceil(perMTokensMicro))} credits per million tokens.</td>
              <td class="number">–</td>
              <td class="number">–</td>
              <td class="number">–</td>
              <td class="number">{integer(gPerKWh)} g/kWh</td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  {/if}
</section>
