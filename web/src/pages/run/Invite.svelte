<script lang="ts">
  import type { Run } from '../../../../src/report/api/runs.ts';
  import { ApiError, type Problem, runPath, sendFor } from '../../data/api.ts';
  import Command from '../../design/Command.svelte';
  import Icon from '../../design/Icon.svelte';
  import Trouble from '../../design/Trouble.svelte';
  import OnlyHere from './OnlyHere.svelte';

  /** A link with which somebody else's machine joins the run. */
  const { run }: { run: Run } = $props();
  let made = $state<string>();
  let problem = $state<Problem>();
  let open = $state(false);
  const link = $derived(made ?? run.invitation);

  async function invite() {
    open = true;
    if (link !== null) return;
    try {
      made = (await sendFor<{ link: string }>(runPath(run.run, 'invitations'), {})).link;
      problem = undefined;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      problem = error.problem;
    }
  }
</script>

{#if link !== null || run.may.includes('invite')}
  {#if open && link !== null}
    <div>
      <p>Islands join with this link, in a browser or with <code>heliotrope join</code>:</p>
      <Command text={link} />
      <OnlyHere {run} />
    </div>
  {:else}
    <button type="button" class="button" onclick={invite}><Icon name="joining" />Invite an island</button>
  {/if}
{/if}
{#if problem !== undefined}<Trouble {problem} />{/if}

<style>
  p {
    margin-bottom: var(--s2);
  }
</style>
