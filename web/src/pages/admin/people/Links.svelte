<script lang="ts">
  import { tick } from 'svelte';
  import type { PersonalLink } from '../../../../../src/api/schemas/administration.ts';
  import { invitationsCsv } from '../../../../../src/api/schemas/people-text.ts';
  import { count } from '../../../../../src/util/format.ts';
  import { save } from '../../../charts/export.ts';
  import { dateOf } from '../../../data/text.ts';
  import Command from '../../../design/Command.svelte';
  import Icon from '../../../design/Icon.svelte';
  import QrCode from '../../../design/QrCode.svelte';

  /** Invitations to copy, download or print as slips. The server keeps only their hashes, so they are shown once. */
  const { links, close }: { links: readonly PersonalLink[]; close: () => void } = $props();
  /** For a longer list, the QR codes are drawn only when it is printed. */
  const MAX_QR_CODES = 60;
  let isPrinted = $state(false);
  let heading: HTMLElement;
  $effect(() => {
    scrollTo(0, 0);
    heading.focus();
  });

  async function printSlips() {
    isPrinted = true;
    await tick();
    print();
  }
</script>

<div class="admin-head screen-only">
  <h1 tabindex="-1" bind:this={heading}>{count(links.length, 'invitation')}</h1>
  <div class="admin-buttons">
    <button type="button" class="button" onclick={() => save('invitations.csv', new Blob([invitationsCsv(links)], { type: 'text/csv' }))}><Icon name="download" />Download CSV</button>
    <button type="button" class="button" onclick={printSlips}><Icon name="print" />Print</button>
    <button type="button" class="button primary" onclick={close}>Done</button>
  </div>
</div>
<p class="muted screen-only">A link opens its account to anyone who has it, so give each person only their own. These links are not shown again, but you can create new ones.</p>
<ul>
  {#each links as { name, displayName, group, link, expiresAtS } (name)}
    <li>
      <div>
        <h2>{displayName}</h2>
        <p class="small muted">{group === null ? name : `${group} · ${name}`}</p>
        <p class="small">Open this link on the device that you will work on. It works once, until {dateOf(expiresAtS)}.</p>
        <Command text={link} />
      </div>
      {#if isPrinted || links.length <= MAX_QR_CODES}<QrCode {link} width="8rem" />{/if}
    </li>
  {/each}
</ul>

<style>
  h1 {
    outline: none;
  }
  li {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s3) var(--s5);
    padding: var(--s4) 0;
    border-top: 1px dashed var(--line-strong);
    break-inside: avoid;
  }
  li > div {
    flex: 1 1 18rem;
    min-width: 0;
  }
  li p {
    margin-bottom: var(--s2);
  }
  @media print {
    li :global(button) {
      display: none;
    }
  }
</style>
