<script lang="ts">
  import { shownStep } from '../../data/shown-step.ts';
  import { lossFigure } from '../../../../src/util/format.ts';
  import type { Checkpoint } from '../../../../src/api/schemas/history.ts';
  import { integer } from '../../charts/curves.ts';
  import { runPath } from '../../data/api.ts';
  import { live } from '../../data/live.svelte.ts';
  import { saved } from '../../data/saved.ts';
  import { dateOf, utcOf } from '../../data/text.ts';
  import Icon from '../../design/Icon.svelte';
  import Scroll from '../../design/Scroll.svelte';

  /** Text samples and downloads for each checkpoint. */
  const { run, checkpoints, minSamples }: { run: string; checkpoints: readonly Checkpoint[]; minSamples: number } = $props();
  const at = shownStep();
  const FORMATS = { hf: ['Hugging Face', 'for transformers, vLLM and PyTorch'], gguf: ['GGUF', 'for llama.cpp and Ollama'] } as const;
  /** Unwraps hard line breaks learned from the training text, and keeps paragraph breaks. */
  const unwrap = (text: string): string => text.replaceAll(/([^\n])\n(?!\n)/g, '$1 ').replaceAll(/ {2,}/g, ' ');
  const canDownload = $derived(saved === undefined && !live.exited);
  const hasLoss = $derived(checkpoints.some(({ validationLoss }) => validationLoss !== null));
  const lossText = ({ runStep, validationLoss, validatedStep = runStep }: Checkpoint): string =>
    validationLoss === null ? '–' : `${lossFigure(validationLoss)}${validatedStep === runStep ? '' : ` at step ${integer(at(validatedStep))}`}`;
  const samples = $derived(checkpoints.filter(({ sample }) => sample !== null).toReversed());
</script>

{#if samples.length >= minSamples}
  <section>
    <h2>{samples.length > 1 ? 'Text samples during training' : 'Text sample'}</h2>
    <ol>
      {#each samples as checkpoint (checkpoint.id)}
        {const { runStep, validationLoss, sample } = $derived(checkpoint)}
        <li>
          <div class="muted small">Step {integer(at(runStep))}{#if validationLoss !== null}<br />Loss {lossText(checkpoint)}{/if}</div>
          <blockquote><b>{sample!.prompt}</b>{unwrap(sample!.text)}</blockquote>
        </li>
      {/each}
    </ol>
  </section>
{/if}

<section>
  <h2>Checkpoints</h2>
  {#if checkpoints.length === 0}
    <p class="muted">No checkpoint has been written yet.</p>
  {:else}
    <Scroll label="Checkpoints">
      <table>
        <thead><tr><th scope="col">Step</th><th scope="col">Saved</th>{#if hasLoss}<th scope="col">Validation loss</th>{/if}{#if canDownload}<th scope="col">Download</th>{/if}</tr></thead>
        <tbody>
          {#each checkpoints as checkpoint (checkpoint.id)}
            {const { id, atS, runStep, formats } = $derived(checkpoint)}
            <tr>
              <td>{integer(at(runStep))}</td>
              <td>{#if atS !== null}<time title={utcOf(atS)}>{dateOf(atS)}</time>{:else}–{/if}</td>
              {#if hasLoss}<td>{lossText(checkpoint)}</td>{/if}
              {#if canDownload}
                <td>
                  {#each formats as format (format)}
                    <a class="quiet" href={runPath(run, 'checkpoints', id, format)} download title={FORMATS[format][1]}>
                      <Icon name="download" />{FORMATS[format][0]}<span class="hidden-text">, step {at(runStep)}</span>
                    </a>
                  {:else}
                    <span class="muted small">not stored</span>
                  {/each}
                </td>
              {/if}
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  {/if}
</section>

<style>
  ol {
    margin-top: var(--s3);
  }
  li {
    display: grid;
    grid-template-columns: 7rem minmax(0, 1fr);
    gap: var(--s4);
    padding: var(--s4) 0;
    border-top: 1px solid var(--line);
  }
  blockquote {
    max-width: 44rem;
    margin: 0;
    font-size: var(--lead);
    line-height: 1.5;
    overflow-wrap: anywhere;
    white-space: pre-wrap;
  }
  b {
    font-weight: 600;
  }
  .quiet {
    margin-left: calc(-1 * var(--s2));
    color: var(--ink);
  }
  .quiet + .quiet {
    margin-left: 0;
  }
  @media (max-width: 40rem) {
    li {
      grid-template-columns: 1fr;
      gap: var(--s1);
    }
  }
</style>
