<script lang="ts">
  import type { CreditEntry, PersonalLink } from '../../../../../src/api/schemas/administration.ts';
  import { type JobList, type TenantAccount, UNLIMITED_BYTES } from '../../../../../src/api/schemas/community.ts';
  import { CREDIT_LABELS } from '../../../../../src/api/schemas/people-text.ts';
  import { formatCredits } from '../../../../../src/market/core/ledger/money.ts';
  import { bytes } from '../../../../../src/util/format.ts';
  import { patchJson } from '../../../data/api.ts';
  import { poll, Resource } from '../../../data/resource.svelte.ts';
  import { router } from '../../../data/router.svelte.ts';
  import { dateOf } from '../../../data/text.ts';
  import ConfirmButton from '../../../design/ConfirmButton.svelte';
  import ErrorAlert from '../../../design/ErrorAlert.svelte';
  import { credits } from '../../market/prices.ts';
  import Bar from '../Bar.svelte';
  import JobRow from '../JobRow.svelte';
  import Actions from './Actions.svelte';
  import Links from './Links.svelte';
  import { aboutText, nameOf, QUOTAS, statusOf } from './people.ts';

  /** One account: its credits, quotas and jobs. */
  const { name }: { name: string } = $props();
  const path = $derived(`/v1/tenants/${encodeURIComponent(name)}`);
  const account = new Resource<TenantAccount>();
  const history = new Resource<readonly CreditEntry[]>();
  const jobs = new Resource<JobList>();
  let links = $state.raw<readonly PersonalLink[]>();
  /** Only the fields that were edited, so that polling does not overwrite them. */
  let edits = $state<{ displayName?: string; email?: string }>({});
  const refresh = () => Promise.all([account.load(path), history.load(`${path}/credits`), jobs.load(`${path}/jobs`)]);
  poll(refresh);

  async function edit() {
    await patchJson(path, { ...edits, ...(edits.email === '' && { email: null }) });
    await refresh();
    edits = {};
  }
</script>

{#if account.problem !== undefined}<ErrorAlert main={account.data === undefined} problem={account.problem} />{/if}
{#if links !== undefined}
  <Links {links} close={() => (links = undefined)} />
{:else if account.data !== undefined}
  {const person = $derived(account.data)}
  {const usage = $derived(person.usage as Readonly<Record<string, number | undefined>>)}
  <div>
    <div class="admin-head">
      <h1>{nameOf(person)}</h1>
      <ConfirmButton name="Edit" icon="edit" question="Edit {nameOf(person)}" consequence="The account name stays {person.name}." act={edit}>
        <label class="form-field admin-wide">Name <input class="field" required maxlength="100" bind:value={() => edits.displayName ?? nameOf(person), (text) => (edits.displayName = text)} /></label>
        <label class="form-field admin-wide">Email (optional) <input class="field" inputmode="email" bind:value={() => edits.email ?? person.email ?? '', (text) => (edits.email = text)} /></label>
      </ConfirmButton>
    </div>
    <p class="about muted">
      <span class={['admin-tag', { problem: person.isSuspended, good: statusOf(person) === 'Active' }]}>{statusOf(person)}</span>
      {aboutText(person, person.lastSeenAtS ? `last seen ${dateOf(person.lastSeenAtS)}` : undefined)}
    </p>
  </div>
  <Actions people={[person]} changed={refresh} removed={() => router.go('/admin/people')} invited={(created) => (links = created)} />
  <section class="admin-tiles" aria-label="Usage and quotas">
    {#if person.availableMicro !== null}
      <div><span class="small muted">Credits</span> <b>{credits(person.availableMicro)}</b> <span class="small muted">and {credits(person.reservedMicro)} reserved</span></div>
    {/if}
    {#each QUOTAS as { key, label, kind } (key)}
      {const [used, total, text] = $derived([usage[key], person.quotas[key]!, kind === 'bytes' ? bytes : String])}
      <div>
        <span class="small muted">{label}</span> <b>{text(used ?? total)}</b>
        {#if total >= UNLIMITED_BYTES}<span class="small muted">no limit</span>
        {:else if used !== undefined}<span class="small muted">of {text(total)}</span><Bar {used} {total} isProblem={used >= total} />{/if}
      </div>
    {/each}
  </section>
  {#if jobs.data?.jobs.length}
    <section aria-label="Jobs">
      <h2>{jobs.data.hasMore ? 'Newest jobs' : 'Jobs'}</h2>
      <ul class="admin-rows">{#each jobs.data.jobs as job (job.id)}<JobRow {job} changed={refresh} />{/each}</ul>
    </section>
  {/if}
  {#if history.data?.length}
    <section aria-label="Credit history">
      <h2>Credit history</h2>
      <table class="admin-table">
        <thead><tr><th scope="col">Change</th><th scope="col" class="number">Credits</th><th scope="col" class="number">Balance</th></tr></thead>
        <tbody>
          {#each history.data as { atS, kind, note, amountMicro, balanceMicro }, i (i)}
            <tr>
              <td>{CREDIT_LABELS[kind]}{note === null ? '' : `: ${note}`}<p class="small muted">{dateOf(atS)}</p></td>
              <td class="number">{amountMicro > 0 ? '+' : '−'}{formatCredits(Math.abs(amountMicro))}</td>
              <td class="number">{formatCredits(balanceMicro)}</td>
            </tr>
          {/each}
        </tbody>
      </table>
    </section>
  {/if}
{/if}

<style>
  .about {
    margin-top: var(--s2);
  }
</style>
