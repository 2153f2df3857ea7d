<script lang="ts">
  import type { HomeOverview } from '../../../src/energy/provider-page/types.ts';
  import { emissionsText } from '../charts/curves.ts';
  import type { Problem } from '../data/api.ts';
  import Message from '../design/Message.svelte';
  import { home } from './home.svelte.ts';
  import Progress from './Progress.svelte';
  import Refusal from './Refusal.svelte';
  import { credits, tenantName } from './units.ts';

  /** The joined run or market with its device, or the form to join one. */
  const { overview, onJoined }: { overview: HomeOverview; onJoined?: () => void } = $props();
  const { joined, current } = $derived(overview);
  const isActive = $derived(joined?.state === 'running' || joined?.state === 'leaving');
  let link = $state('');
  let isJoining = $state(false);
  let mayInstallPyTorch = $state(true);
  let isConfirming = $state(false);
  let problem = $state<Problem>();

  async function join(event: SubmitEvent) {
    event.preventDefault();
    [isJoining, problem] = [true, undefined];
    problem = await home.send('join', { link, mayInstallPyTorch });
    isJoining = false;
    if (problem !== undefined) return;
    link = '';
    onJoined?.();
  }

  async function leave() {
    problem = await home.send('leave');
    isConfirming = false;
  }
</script>

<section class="card" aria-labelledby="work-title">
  {#if isActive || (overview.isIslandRunning && joined === null)}
    {const isMarket = $derived(joined?.kind === 'market')}
    <div class="spread">
      <h2 id="work-title">{isMarket ? 'Community' : 'Run'}</h2>
      {#if joined?.state === 'leaving'}
        <span class="muted small">Leaving…</span>
      {:else if joined !== null}
        <button type="button" class="quiet" aria-expanded={isConfirming} onclick={() => (isConfirming = !isConfirming)}>Leave</button>
      {/if}
    </div>
    {#if isConfirming}
      <div class="group">
        <p>{isMarket ? 'This machine takes no more jobs. A running job gets one more minute of training.' : 'To rejoin, you need the invitation again.'}</p>
        <div class="actions">
          <button type="button" class="button danger" onclick={leave}>Leave the {isMarket ? 'community' : 'run'}</button>
          <button type="button" class="button" onclick={() => (isConfirming = false)}>Stay</button>
        </div>
      </div>
    {/if}
    {#if current !== null}<Progress run={current} />{/if}
    <dl>
      {#if (overview.run ?? joined?.run ?? null) !== null}<dt>{current?.isJob ? 'Job' : isMarket ? 'Run' : 'Name'}</dt><dd>{overview.run ?? joined?.run}</dd>{/if}
      {#if current?.isJob}{#if current.billedMicro}<dt>Billed</dt><dd>{credits(current.billedMicro / 1e6)} credits so far</dd>{/if}
      {:else if current?.tenant}<dt>For</dt><dd>{tenantName(current.tenant)}{current.billedMicro ? `, ${credits(current.billedMicro / 1e6)} credits so far` : ''}</dd>{/if}
      {#if current?.emissions}<dt>Emissions</dt><dd>{emissionsText(current.emissions)}, for the whole job</dd>{/if}
      {#if isMarket}<dt>Server</dt><dd>{joined?.address}</dd>{:else if (joined ?? current) !== null}<dt>Host</dt><dd>{joined?.address ?? current?.host}</dd>{/if}
      {#if isMarket}<dt>Price</dt><dd>{credits(overview.pricePerHour)} credits per hour</dd>{/if}
      <dt>Device</dt><dd data-figure="Device">{overview.device ?? 'chosen when training starts'}</dd>
      {#if joined?.message && !overview.activity.isStopped}<dt>Last log</dt><dd><Message text={joined.message} /></dd>{/if}
    </dl>
    {#if joined === null}<p class="muted small">A service or a terminal started this island. Stop it there to join something else.</p>{/if}
    <Refusal {problem} />
  {:else}
    <h2 id="work-title">Join a community or a run</h2>
    {#if joined?.state === 'finished'}<p class="group" role="status">The host has ended the run {joined.run ?? ''}.</p>{/if}
    <form onsubmit={join}>
      <div class="labelled">
        <label for="join-link">Invitation</label>
        <div class="entry">
          <input id="join-link" class="field" bind:value={link} required maxlength="4096" autocomplete="off" autocapitalize="off" spellcheck="false" placeholder="https://…" aria-describedby="join-hint" />
          <button class="button primary" disabled={isJoining}>{isJoining ? 'Checking…' : 'Join'}</button>
        </div>
        <span id="join-hint" class="muted small">
          Paste the link that you received. Join only people whom you trust. In a community, you ask {credits(overview.pricePerHour)} credits per hour of training.
        </span>
      </div>
      <Refusal problem={problem ?? (joined?.state === 'failed' ? { detail: `${joined.address}: ${joined.message}` } : undefined)} />
      {#if joined?.state === 'failed'}<p><button type="button" class="button" onclick={leave}>Forget this invitation</button></p>{/if}
      <label class="check small"><input type="checkbox" bind:checked={mayInstallPyTorch} />Download PyTorch, a training program, if it is faster here (up to several GB)</label>
      <p class="muted small">No invitation? Heliotrope has no central pool of work. Ask your school, lab or cooperative.</p>
    </form>
  {/if}
</section>

<style>
  dl {
    display: grid;
    grid-template-columns: max-content minmax(0, 1fr);
    gap: var(--s2) var(--s5);
  }
  dt {
    color: var(--muted);
  }
  form {
    display: grid;
    gap: var(--s3);
  }
  .entry {
    display: flex;
    gap: var(--s2);
  }
</style>
