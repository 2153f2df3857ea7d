<script lang="ts">
  import { save } from '../../charts/export.ts';
  import { ApiError, getText, type Problem, runPath } from '../../data/api.ts';
  import Command from '../../design/Command.svelte';
  import Icon from '../../design/Icon.svelte';
  import ErrorAlert from '../../design/ErrorAlert.svelte';

  /** The run file, which reproduces the run. */
  const { run, model, strategy }: { run: string; model: string; strategy: string | undefined } = $props();
  let text = $state<string>();
  let problem = $state.raw<Problem>();
  const path = $derived(runPath(run, 'file'));

  async function read() {
    try {
      text = await getText(path);
      problem = undefined;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      problem = error.problem;
    }
  }
</script>

<section>
  <h2>Run file</h2>
  <p class="muted">{model}{strategy === undefined ? '' : `; strategy: ${strategy}`}</p>
  <details ontoggle={({ currentTarget }) => currentTarget.open && text === undefined && read()}>
    <summary>Show all settings</summary>
    {#if problem !== undefined}<ErrorAlert {problem} />{/if}
    {#if text !== undefined}<pre class="scroll">{text}</pre>{/if}
    <!-- Saved from the page, so that it also works in a report and after the host has exited. -->
    <button type="button" class="quiet" disabled={text === undefined} onclick={() => save(`${run}.yaml`, new Blob([text!]))}><Icon name="download" />YAML</button>
    <Command text="heliotrope train {run}.yaml" />
  </details>
</section>

<style>
  details {
    margin-top: var(--s2);
  }
  summary {
    cursor: pointer;
  }
  pre {
    max-height: 28rem;
    padding: var(--s4);
    border-radius: var(--radius);
    background: var(--wash);
    line-height: 1.5;
  }
</style>
