<script lang="ts">
  import { type TenantAccount, UNLIMITED_BYTES } from '../../../src/api/schemas/community.ts';
  import { bytes, integer } from '../../../src/util/format.ts';
  import { remove } from '../data/api.ts';
  import { poll, Resource } from '../data/resource.svelte.ts';
  import { session } from '../data/session.ts';
  import ConfirmButton from '../design/ConfirmButton.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import Figures from '../design/Figures.svelte';
  import Headline from '../design/Headline.svelte';
  import Credentials from './account/Credentials.svelte';
  import Uploads from './account/Uploads.svelte';
  import { credits } from './market/prices.ts';

  /** A tenant's credits, quotas, uploads and tokens. */
  const account = new Resource<TenantAccount>();
  const refresh = () => account.load('/v1/tenant');
  poll(refresh);

  const limitOf = (quotaBytes: number): string => (quotaBytes < UNLIMITED_BYTES ? `of ${bytes(quotaBytes)}` : 'no limit');
  const figuresOf = ({ availableMicro, reservedMicro, quotas, usage }: TenantAccount) => [
    availableMicro === null
      ? { name: 'Cost', value: 'Free', note: 'tenants share the machines' }
      : { name: 'Credits', value: credits(availableMicro), note: reservedMicro === 0 ? undefined : `and ${credits(reservedMicro)} reserved for jobs` },
    { name: 'Storage', value: bytes(usage.storageBytes), note: limitOf(quotas.storageBytes) },
    { name: 'Results', value: bytes(usage.resultBytes), note: limitOf(quotas.resultBytes) },
    { name: 'Server memory', value: bytes(usage.memoryBytes), note: limitOf(quotas.memoryBytes) },
    { name: 'Jobs', value: integer(usage.jobs), note: `of ${integer(quotas.jobs)}` },
    { name: 'Running', value: integer(usage.running), note: `of ${integer(quotas.running)} at a time` },
  ];

  async function signOut() {
    await remove('/v1/session');
    sessionStorage.clear();
    location.assign('/');
  }
</script>

{#if account.problem !== undefined}<ErrorAlert main={account.data === undefined} problem={account.problem} />{/if}
{#if account.data !== undefined}
  {const operator = $derived(session.data?.community?.operator)}
  <Headline text="Signed in as {account.data.displayName}." />
  {#if account.data.isSuspended}<p role="alert"><b>The operator has suspended this account.</b></p>{/if}
  <Figures figures={figuresOf(account.data)} />
  <p class="muted">For {account.data.isFree ? '' : 'more credits or '}higher quotas, ask the operator{operator ? `: ${operator}` : '.'}</p>
  <Uploads notice={account.data.notice} changed={refresh} />
  <Credentials />
  <div>
    <ConfirmButton
      name="Sign out"
      icon="close"
      question="Sign out of this browser?"
      consequence="Your jobs continue. To sign in again, you need a new link from a device that is signed in, or from the operator."
      act={signOut}
    />
  </div>
{/if}
