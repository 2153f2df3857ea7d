<script lang="ts">
  import { formatCredits } from '../../../../src/market/core/ledger/money.ts';
  import { machineIdOf } from '../../../../src/market/core/model/machines.ts';
  import type { OperatorQueue } from '../../../../src/market/server/schema.ts';
  import { send } from '../../data/api.ts';
  import { randomId } from '../../data/random-id.ts';
  import { dateOf } from '../../data/text.ts';
  import ConfirmButton from '../../design/ConfirmButton.svelte';
  import '../admin/admin.css';

  /** The payouts and disputes that await the market's operator. */
  const { queue, changed }: { queue: OperatorQueue; changed: () => Promise<void> } = $props();

  async function decide(command: object) {
    await send('/v1/market/operator/commands', { id: randomId(), command });
    await changed();
  }
</script>

<ul class="admin-rows">
  {#each queue.payouts as { id, key, name, amountMicro, to, askedS } (id)}
    {const amount = $derived(`${formatCredits(amountMicro)} credits`)}
    <li>
      <div><b>{name} asks for {amount}</b><p class="small muted">ID {machineIdOf(key)}, requested {dateOf(askedS)}. Send to: {to}</p></div>
      <div class="admin-buttons">
        <ConfirmButton name="Mark as paid" icon="good" question="Have you paid {name}?" consequence="This removes {amount} from their account. It sends no money." act={() => decide({ kind: 'end-payout', payout: id, paid: true })} />
        <ConfirmButton name="Reject" icon="close" danger question="Reject the request of {name}?" consequence="They keep the {amount}, and can ask again." act={() => decide({ kind: 'end-payout', payout: id, paid: false })} />
      </div>
    </li>
  {/each}
  {#each queue.disputes as { id, providerName, coveredMicro, owedMicro, objection, answer } (id)}
    {const amount = $derived(`${formatCredits(coveredMicro + owedMicro)} credits`)}
    <li>
      <div>
        <b>{amount} for {providerName} are disputed</b>
        <p class="small muted">Evidence: {objection?.evidence ?? '–'}<br />The provider's response: {answer ?? 'none yet'}</p>
      </div>
      <div class="admin-buttons">
        <ConfirmButton name="Pay the provider" icon="good" question="Pay {providerName}?" consequence="The tenant pays {amount}. This cannot be undone." act={() => decide({ kind: 'decide', payment: id, paid: true })} />
        <ConfirmButton name="Deny payment" icon="close" danger question="Deny the payment to {providerName}?" consequence="The tenant keeps {amount}. This cannot be undone." act={() => decide({ kind: 'decide', payment: id, paid: false })} />
      </div>
    </li>
  {/each}
</ul>
