<script lang="ts">
  import { shownStep } from '../../data/shown-step.ts';
  import { coverageText, epochsFigure, savedText, workText } from '../../../../src/api/schemas/work-text.ts';
  import type { Work } from '../../../../src/api/schemas/work.ts';
  import { workByMachine } from '../../../../src/coordinator/report/machine-work.ts';
  import { integer } from '../../../../src/util/format.ts';
  import Scroll from '../../design/Scroll.svelte';

  /** The merged work in the job's model, by machine. */
  const { work }: { work: Work } = $props();
  const at = shownStep();
  const heading = $props.id();
  const coverage = $derived(coverageText(work));
  /** With fragments, each island's steps are rounded. */
  const unlisted = $derived(work.islands.reduce((left, { steps }) => left - steps, work.steps));
</script>

<section aria-labelledby={heading}>
  <h2 id={heading}>Work by machine</h2>
  <p>Trained: {workText(work)}. {#if coverage !== null}Coverage: {coverage}.{/if}</p>
  {#if work.savedStep !== undefined}<p>The result is {savedText(work, at)}.</p>{/if}
  <Scroll label="Table of work by machine">
    <table>
      <thead>
        <tr>
          <th scope="col">Machine</th>
          {#if work.epochs !== null}<th scope="col" class="number">Epochs</th>{/if}
          <th scope="col" class="number">{work.unit === 'tokens' ? 'Tokens' : 'Examples'}</th>
          <th scope="col" class="number">Steps</th>
        </tr>
      </thead>
      <tbody>
        {#each workByMachine(work) as { machine, epochs, tokens, steps } (machine)}
          <tr>
            <td>{machine}</td>
            {#if epochs !== null}<td class="number">{epochsFigure(epochs)}</td>{/if}
            <td class="number">{integer(tokens)}</td>
            <td class="number">{integer(steps)}</td>
          </tr>
        {/each}
      </tbody>
    </table>
  </Scroll>
  {#if unlisted > work.islands.length}<p class="muted small">Another {integer(unlisted)} steps are not listed.</p>{/if}
</section>
