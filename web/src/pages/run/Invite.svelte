<script lang="ts">
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import { ApiError, type Problem, runPath, postJson } from '../../data/api.ts';
  import Command from '../../design/Command.svelte';
  import Icon from '../../design/Icon.svelte';
  import ErrorAlert from '../../design/ErrorAlert.svelte';
  import LocalhostNotice from './LocalhostNotice.svelte';

  /** Shows or creates an invitation link for other machines. With `isNeeded`, an existing link needs no click. */
  const { run, isNeeded }: { run: Run; isNeeded: boolean } = $props();
  let made = $state<string>();
  let problem = $state<Problem>();
  let open = $state(false);
  const link = $derived(made ?? run.invitation);

  async function invite() {
    open = true;
    if (link !== null) return;
    try {
      made = (await postJson<{ link: string }>(runPath(run.run, 'invitations'), {})).link;
      problem = undefined;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      problem = error.problem;
    }
  }
</script>

{#if link !== null || run.may.includes('invite')}
  {#if (open || isNeeded) && link !== null}
    <div>
      <p>Islands join with this link: in a browser, on their <code>heliotrope provide</code> page, or with <code>heliotrope join</code>.</p>
      <Command text={link} />
      <LocalhostNotice {run} />
    </div>
  {:else}
    <button type="button" class="button" onclick={invite}><Icon name="joining" />Invite an island</button>
  {/if}
{/if}
{#if problem !== undefined}<ErrorAlert {problem} />{/if}

<style>
  p {
    margin-bottom: var(--s2);
  }
</style>
