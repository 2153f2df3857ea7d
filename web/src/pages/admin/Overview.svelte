<script lang="ts">
  import type { Attention, AttentionItem } from '../../../../src/api/schemas/administration.ts';
  import { bytes, integer } from '../../../../src/util/format.ts';
  import { poll, Resource } from '../../data/resource.svelte.ts';
  import ErrorAlert from '../../design/ErrorAlert.svelte';
  import Icon from '../../design/Icon.svelte';
  import Message from '../../design/Message.svelte';

  /** The operator's start page: what needs attention, then the state of the server. */
  const ACTIONS: Readonly<Record<AttentionItem['kind'], string>> = {
    disk: 'Free space',
    'open-enrollment': 'Require approval',
    'waiting-machines': 'Review machines',
    'no-machines': 'Add a machine',
    'benched-machine': 'View machines',
    'stuck-job': 'View the queue',
    'failed-settlement': 'View the job',
    payouts: 'Review payouts',
    disputes: 'Review disputes',
    'no-people': 'Invite people',
    'no-password': 'Set a password',
  };
  const attention = new Resource<Attention>();
  poll(() => attention.load('/v1/operator/attention'));

  const tilesOf = ({ totals }: Attention) => [
    { page: 'people', label: 'People', value: integer(totals.people), note: 'with an account' },
    { page: 'machines', label: 'Machines online', value: integer(totals.machinesOnline), note: `of ${integer(totals.machines)}` },
    { page: 'queue', label: 'Jobs training', value: integer(totals.jobsRunning), note: `${integer(totals.jobsWaiting)} waiting` },
    { page: 'storage', label: 'Disk space', value: bytes(totals.freeBytes), note: 'free' },
  ];
</script>

{#if attention.problem !== undefined}<ErrorAlert main={attention.data === undefined} problem={attention.problem} />{/if}
{#if attention.data !== undefined}
  {const { items } = $derived(attention.data)}
  <h1>{items.length === 0 ? 'Nothing needs' : items.length === 1 ? 'One thing needs' : `${items.length} things need`} your attention.</h1>
  {#if items.length > 0}
    <ul class="admin-rows" aria-label="Needs attention">
      {#each items as { kind, level, title, detail, page }, i (i)}
        <li>
          <div class="item {level}">
            <Icon name={level} size={20} />
            <div><b>{title}</b><p class="small muted"><Message text={detail} /></p></div>
          </div>
          <a class="button" href={page}>{ACTIONS[kind]}</a>
        </li>
      {/each}
    </ul>
  {/if}
  <section class="admin-tiles" aria-label="Totals">
    {#each tilesOf(attention.data) as { page, label, value, note } (page)}
      <a href="/admin/{page}"><span class="small muted">{label}</span> <b>{value}</b> <span class="small muted">{note}</span></a>
    {/each}
  </section>
{/if}

<style>
  .item {
    display: flex;
    gap: var(--s3);
  }
  .problem :global(svg) {
    color: var(--problem);
  }
  .info :global(svg) {
    color: var(--muted);
  }
  .button {
    margin-left: 2rem;
  }
</style>
