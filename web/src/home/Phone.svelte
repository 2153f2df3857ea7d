<script lang="ts">
  import { type Problem, postJson, send } from '../data/api.ts';
  import Command from '../design/Command.svelte';
  import QrCode from '../design/QrCode.svelte';
  import { home, problemOf } from './home.svelte.ts';
  import Refusal from './Refusal.svelte';

  /** A sign-in link for another device on the local network, as a QR code. */
  const isOnNetwork = $derived(home.response?.isOnNetwork === true);
  const newLink = () => postJson<{ link: string }>('/v1/home/phone-link', {});
  let request = $derived(isOnNetwork ? newLink() : undefined);
  let problem = $state<Problem>();

  async function allow(box: HTMLInputElement) {
    problem = await home.send('network', { isOn: box.checked });
    box.checked = isOnNetwork;
  }

  async function signOut() {
    await send('/v1/sign-out', {}).catch(problemOf);
    await home.refresh();
  }
</script>

<section class="card">
  <h1>Open this page on your phone</h1>
  {#if home.response?.isThisMachine}
    <label class="check">
      <input type="checkbox" role="switch" checked={isOnNetwork} onchange={({ currentTarget }) => allow(currentTarget)} />
      Allow phones in my home network
    </label>
    <Refusal {problem} />
  {/if}
  {#if request === undefined}
    <p class="muted">Only this machine can open the page now. A phone signs in with a code that appears here. If your firewall asks, allow private networks.</p>
  {:else}
    {#await request then { link }}
      <QrCode {link} width="15rem" />
      <Command text={link} />
    {:catch error}
      <Refusal problem={problemOf(error)} />
    {/await}
    <p class="muted">Scan the code within ten minutes. It signs in one device, until that has not been used for 30 days. The connection is not encrypted, so use it only in a network that you trust.</p>
  {/if}
  <div class="actions">
    {#if isOnNetwork}<button type="button" class="button" onclick={() => (request = newLink())}>New code</button>{/if}
    <button type="button" class="button" onclick={signOut}>Sign out this browser</button>
  </div>
</section>

<style>
  section {
    justify-self: center;
    justify-items: start;
    width: min(100%, 42rem);
  }
</style>
