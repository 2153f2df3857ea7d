<script lang="ts">
  import type { HomeOverview } from '../../../src/energy/provider-page/types.ts';
  import type { Problem } from '../data/api.ts';
  import NumberInput from '../design/NumberInput.svelte';
  import { home } from './home.svelte.ts';
  import Refusal from './Refusal.svelte';
  import { credits } from './units.ts';

  /** The account on the market, and the request for a payout. */
  const { account, overview }: { account: NonNullable<HomeOverview['account']>; overview: HomeOverview } = $props();
  const STALE_MS = 900_000;
  const available = $derived(account.availableMicro / 1e6);
  let isAsking = $state(false);
  let isSending = $state(false);
  let amount = $state<number | null>(null);
  let to = $state('');
  let problem = $state<Problem>();

  function open() {
    [isAsking, amount, problem] = [true, available, undefined];
  }

  async function ask(event: SubmitEvent) {
    event.preventDefault();
    isSending = true;
    problem = await home.send('payout', { credits: amount, to });
    isSending = false;
    isAsking = problem !== undefined;
  }
</script>

<section class="card" aria-labelledby="balance-title">
  <div class="spread">
    <h2 id="balance-title">Balance</h2>
    {#if overview.atMs - account.atMs > STALE_MS}
      <span class="muted small">as of {new Date(account.atMs).toLocaleString('en-GB', { timeZone: overview.timeZone, dateStyle: 'medium', timeStyle: 'short' })}</span>
    {/if}
  </div>
  <p><span class="value" data-figure="Balance">{credits(available)}</span> credits</p>
  {#if account.heldMicro > 0}<p role="status">{credits(account.heldMicro / 1e6)} credits are held until the operator sends your payout.</p>{/if}
  {#if account.unverifiedMicro}<p>{credits(account.unverifiedMicro / 1e6)} more credits wait for verification, for a week at most.</p>{/if}
  {#if account.disputableMicro}
    <p>Job owners withhold {credits(account.disputableMicro / 1e6)} credits. To see why, or to dispute it within a day, run <code>heliotrope market status</code>.</p>
  {/if}
  {#if account.claimedMicro > 0}<p>Job owners still owe you {credits(account.claimedMicro / 1e6)} credits.</p>{/if}
  {#if isAsking}
    <form class="group" onsubmit={ask}>
      <NumberInput class="labelled" required label="Amount" unit="credits" min={0.000001} max={available} bind:value={amount} />
      <div class="labelled">
        <label for="payout-to">Send to</label>
        <input id="payout-to" class="field" required maxlength="200" autocomplete="off" aria-describedby="payout-hint" bind:value={to} />
        <span id="payout-hint" class="muted small">Your account, in the form that the operator asks for, such as an IBAN.</span>
      </div>
      <Refusal {problem} />
      <div class="actions">
        <button class="button primary" disabled={isSending}>Send request</button>
        <button type="button" class="button" onclick={() => (isAsking = false)}>Cancel</button>
      </div>
    </form>
  {:else}
    <div><button type="button" class="button" disabled={available <= 0} onclick={open}>Request a payout</button></div>
  {/if}
  <p class="muted small">The server’s operator sets the value of a credit, and sends payouts.</p>
</section>

<style>
  .value {
    font-size: var(--title);
    font-weight: 600;
  }
</style>
