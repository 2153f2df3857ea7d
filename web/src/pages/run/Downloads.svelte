<script lang="ts">
  import { downloadStem } from '../../../../src/api/schemas/download-name.ts';
  import type { DownloadFormat } from '../../../../src/api/schemas/inference.ts';
  import { runPath } from '../../data/api.ts';
  import Command from '../../design/Command.svelte';
  import Icon from '../../design/Icon.svelte';
  import { normalizeRunName } from '../new-run/names.ts';

  /** One link for each export format of the final model. */
  const { run, title, formats }: { run: string; title: string | undefined; formats: readonly DownloadFormat[] } = $props();
  const id = $props.id();
  const stem = $derived(downloadStem(run, title));
  const gguf = $derived(`${stem}-final-f16.gguf`);
  const inOllama = $derived((normalizeRunName(stem) || run).toLowerCase());
  const FORMATS: Readonly<Record<DownloadFormat, readonly [name: string, use: string]>> = {
    hf: ['Hugging Face', 'safetensors'],
    gguf: ['GGUF', 'llama.cpp, Ollama'],
    'gguf-q8_0': ['GGUF 8-bit', 'half the size'],
    onnx: ['ONNX', 'ONNX Runtime'],
    peft: ['LoRA adapter', 'PEFT layout'],
  };
</script>

<div role="group" aria-label="Download the model">
  {#each formats as format (format)}
    {const [name, use] = $derived(FORMATS[format])}
    <span class="button">
      <Icon name="download" />
      <span>
        <a href={runPath(run, 'checkpoints', 'final', format)} download aria-describedby="{id}-{format}">{name}</a>
        <small id="{id}-{format}">{use}</small>
      </span>
    </span>
  {/each}
</div>
{#if formats.includes('gguf')}
  <details class="small">
    <summary>Run the GGUF file on your machine</summary>
    <p>With llama.cpp:</p>
    <Command text="llama-cli -m {gguf}" />
    <p>With Ollama, save the <a href={runPath(run, 'checkpoints', 'final', 'modelfile')} download>Modelfile</a> beside the download. Then:</p>
    <Command text="ollama create {inOllama} -f {stem}-final.Modelfile" />
    <Command text="ollama run {inOllama}" />
    <p>The ONNX file needs the <a href={runPath(run, 'checkpoints', 'final', 'tokenizer')} download>tokenizer</a>.</p>
  </details>
{/if}

<style>
  summary {
    color: var(--muted);
    cursor: pointer;
  }
  details p {
    margin: var(--s3) 0 var(--s1);
  }
  div {
    display: flex;
    flex-wrap: wrap;
    gap: var(--s2);
    width: 100%;
    margin-top: var(--s1);
  }
  .button {
    position: relative;
    gap: var(--s3);
    padding: var(--s2) var(--s4) var(--s2) var(--s3);
    line-height: 1.25;
  }
  .button :global(svg) {
    color: var(--training);
  }
  .button a {
    font-weight: 600;
    text-decoration: none;
  }
  /* The link covers the whole button. */
  .button a::after {
    position: absolute;
    inset: 0;
    content: '';
  }
  small {
    display: block;
    color: var(--muted);
    font-size: var(--small);
    font-weight: 400;
  }
  @media (max-width: 40rem) {
    div {
      display: grid;
      grid-template-columns: 1fr 1fr;
    }
    .button {
      gap: var(--s2);
      padding-right: var(--s2);
      white-space: normal;
    }
  }
</style>
