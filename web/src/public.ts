import { mount } from 'svelte';
import './design/tokens.css';
import './design/base.css';
import Public from './public/Public.svelte';

mount(Public, { target: document.getElementById('app')! });
