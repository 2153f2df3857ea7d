<script lang="ts">
  import type { OperatorQueue } from '../../../../src/market/server/schema.ts';
  import { poll, Resource } from '../../data/resource.svelte.ts';
  import ErrorAlert from '../../design/ErrorAlert.svelte';
  import Decisions from '../market/Decisions.svelte';

  const queue = new Resource<OperatorQueue>();
  const refresh = () => queue.load('/v1/market/operator/desk');
  poll(refresh);
</script>

<h1>Payouts and disputes</h1>
<p class="muted">The owner of a machine can ask for its credits as money. Send it yourself, then mark the request as paid.</p>
{#if queue.problem !== undefined}<ErrorAlert problem={queue.problem} />{/if}
{#if queue.data !== undefined}
  {#if queue.data.payouts.length + queue.data.disputes.length === 0}<p>No request is waiting.</p>{:else}<Decisions queue={queue.data} changed={refresh} />{/if}
{/if}
