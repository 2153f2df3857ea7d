<script lang="ts">
  import { postJson, send } from '../data/api.ts';
  import Command from '../design/Command.svelte';
  import QrCode from '../design/QrCode.svelte';
  import { home, problemOf } from './home.svelte.ts';
  import Refusal from './Refusal.svelte';

  /** A sign-in link for another device on the local network, as a QR code. */
  const isOnNetwork = home.response?.isOnNetwork === true;
  const newLink = () => postJson<{ link: string }>('/v1/home/phone-link', {});
  let request = $state.raw(isOnNetwork ? newLink() : undefined);

  async function signOut() {
    await send('/v1/sign-out', {}).catch(problemOf);
    await home.refresh();
  }
</script>

<section class="card">
  <h1>Open this page on your phone</h1>
  {#if request === undefined}
    <p>Only this machine can open the page now. To allow devices in your home network, stop Heliotrope and start it with:</p>
    <Command text="heliotrope provide --lan" />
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
