<script lang="ts">
  import { platformText } from '../../../src/api/schemas/archive-text.ts';
  import type { ArchiveView } from '../../../src/api/schemas/archives.ts';
  import type { CommunityInfo } from '../../../src/api/schemas/community.ts';
  import type { InvitationState } from '../../../src/api/schemas/machines.ts';
  import { INVITATION_REFUSALS } from '../../../src/market/core/model/machines.ts';
  import { get, postJson, request } from '../data/api.ts';
  import Command from '../design/Command.svelte';
  import Icon from '../design/Icon.svelte';
  import Logo from '../design/Logo.svelte';
  import Download from './Download.svelte';
  import { FIRST_START } from './first-start.ts';
  import { archiveFor, type Platform, platformOf } from './platform.ts';

  /** The page of a machine invitation. Only joining on the provider's page uses the invitation. */
  const { code }: { code: string } = $props();
  let chosen = $state<ArchiveView['system']>();

  async function detectPlatform(): Promise<Platform | undefined> {
    const { userAgent, maxTouchPoints, userAgentData } = navigator as Navigator & {
      userAgentData?: { getHighEntropyValues(hints: string[]): Promise<{ architecture?: string }> };
    };
    const hints = await userAgentData?.getHighEntropyValues(['architecture']).catch(() => undefined);
    return platformOf({ userAgent, maxTouchPoints, architecture: hints?.architecture });
  }

  /** The server hashes a new archive before it answers, which can outlast the usual timeout on a busy machine. */
  const ARCHIVES_TIMEOUT_MS = 300_000;
  async function listArchives(): Promise<ArchiveView[]> {
    return (await request('/v1/archives', { signal: AbortSignal.timeout(ARCHIVES_TIMEOUT_MS) })).json();
  }

  const load = () =>
    Promise.all([
      get<CommunityInfo>('/v1/community'),
      postJson<{ state: InvitationState }>('/v1/market/invitation', { code: code.slice(0, 200) }),
      listArchives(),
      detectPlatform(),
    ]);
</script>

<svelte:head><title>Invitation · Heliotrope</title></svelte:head>

<header><Logo /><b>Heliotrope</b></header>
<main>
  {#await load()}
    <h1>Loading your invitation…</h1>
  {:then [community, invitation, archives, platform]}
    {const own = $derived(platform && archiveFor(archives, platform))}
    {const others = $derived(archives.filter((each) => each !== own))}
    {const system = $derived(chosen ?? platform?.system)}
    <div>
      <h1>Put your computer’s spare power to work</h1>
      <p class="lead">
        The community at {location.hostname} invites you. Your computer trains its members’ AI models when your home has power to spare. You set the rules, and can pause at any time.
      </p>
      {#if community.operator !== null}<p class="muted" dir="auto">{community.operator}</p>{/if}
    </div>
    {#if invitation.state !== 'valid'}
      <p role="alert">
        <Icon name="attention" size={18} />
        <span>
          {INVITATION_REFUSALS[invitation.state]}
          {invitation.state === 'used' ? 'If your computer has joined with it, nothing more is needed. Otherwise, ask' : 'Ask'} the person who invited you for a new one.
        </span>
      </p>
    {/if}
    <ol>
      <li>
        <h2>Download Heliotrope</h2>
        {#if own !== undefined}
          <Download archive={own} isPrimary chosen={() => (chosen = own.system)} />
        {:else if platform === undefined}
          <p>Heliotrope runs on Windows, macOS and Linux. Open this link on the computer that will train.</p>
        {:else if platform.system === 'macos' && platform.architecture === 'x64'}
          <p>This Mac has an Intel processor, and the download needs Apple silicon. Open this link on another computer.</p>
        {:else}
          <p>
            This server has no download for {platformText(platform)}. Ask the person who invited you to add it, and reload this page afterwards. If you already have Heliotrope, start it and continue with step 3.
          </p>
        {/if}
        {#if others.length > 0}
          <details>
            <summary>Downloads for other systems</summary>
            {#each others as archive (archive.name)}<Download {archive} chosen={() => (chosen = archive.system)} />{/each}
          </details>
        {/if}
      </li>
      <li>
        <h2>Unpack it and start it</h2>
        <p>{system === undefined ? '' : FIRST_START[system].start} The setup page opens in your browser.</p>
        {#if system !== undefined}<p class="warning">{FIRST_START[system].warning}</p>{/if}
      </li>
      <li>
        <h2>Paste your invitation</h2>
        {#if invitation.state === 'valid'}
          <p>The setup asks a few questions about your home, and then for this link. Keep it private.</p>
          <p><Command text={location.href} /></p>
        {:else}
          <p>The setup asks a few questions about your home, and then for a valid invitation.</p>
        {/if}
      </li>
    </ol>
  {:catch}
    <h1>The server does not answer</h1>
    <p>Reload this page in a few minutes. Your invitation is not affected.</p>
  {/await}
</main>

<style>
  header,
  main {
    max-width: 46rem;
    margin: 0 auto;
    padding: var(--s4) clamp(var(--s4), 4vw, var(--s6));
  }
  header {
    display: flex;
    align-items: center;
    gap: var(--s2);
  }
  b {
    font-weight: 600;
  }
  main > div,
  li {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s3);
  }
  .lead {
    font-size: var(--lead);
  }
  li {
    padding: var(--s5) 0;
    border-top: 1px solid var(--line);
    counter-increment: step;
  }
  h2::before {
    content: counter(step) ". ";
    color: var(--training);
  }
  summary {
    cursor: pointer;
  }
  details > :global(div) {
    margin-top: var(--s4);
  }
  .warning,
  [role="alert"] {
    display: flex;
    gap: var(--s2);
    padding: var(--s3) var(--s4);
    border-radius: 10px;
    background: var(--wash);
  }
  [role="alert"] {
    background: color-mix(in srgb, var(--problem) 10%, var(--raised));
  }
  [role="alert"] > :global(svg) {
    margin-top: 0.15rem;
    color: var(--problem);
  }
</style>
