<script lang="ts">
  import type { Account } from '../../../../src/host/new-run/schema.ts';
  import { MICRO } from '../../../../src/market/core/ledger/money.ts';
  import { randomId } from '../../data/random-id.ts';
  import { isCommunityOperator } from '../../data/session.ts';
  import NumberInput from '../../design/NumberInput.svelte';
  import { credits } from './prices.ts';

  /** Lets the market's operator credit an account after a payment. The default is this host's own account. */
  const { own, operate }: { own: Account | undefined; operate: (command: object) => Promise<boolean> } = $props();
  let amount = $state<number | null>(null);
  let other = $state('');
  let done = $state('');
  let isBusy = $state(false);

  async function add(event: SubmitEvent) {
    event.preventDefault();
    const amountMicro = Math.round(amount! * MICRO);
    const account = other.trim().replace(/^funds:/, '') || own?.key;
    // The market ignores a top-up whose reference it already knows.
    const reference = `market page ${randomId()}`;
    [isBusy, done] = [true, ''];
    if (await operate({ kind: 'top-up', account, amountMicro, reference }))
      [done, amount] = [`Added ${credits(amountMicro)} credits.`, null];
    isBusy = false;
  }
</script>

<section>
  <h2>Credits</h2>
  <p>
    {#if own !== undefined}This host has <b>{credits(own.availableMicro)} credits</b> for its runs.{/if}
    {#if isCommunityOperator()}Give tenants their credits under <a href="/admin/people">People</a>.{:else}As the market's operator, you add credits when you have received a payment.{/if}
  </p>
  <form class="form-row" onsubmit={add}>
    <NumberInput label="Credits to add" min={0.000001} max={1_000_000} required bind:value={amount} />
    <label class="form-field">Account key <input class="field" placeholder={own === undefined ? '' : 'This host'} required={own === undefined} spellcheck="false" bind:value={other} /></label>
    <button class="button" disabled={isBusy}>Add credits</button>
  </form>
  <p role="status" class="small">{done}</p>
</section>

<style>
  form {
    margin: var(--s3) 0 var(--s2);
  }
  h2 {
    margin-bottom: var(--s2);
  }
</style>
