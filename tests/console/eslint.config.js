import js from '@eslint/js';
import globals from 'globals';

const HTML_SINKS = ['innerHTML', 'outerHTML', 'insertAdjacentHTML', 'setHTMLUnsafe', 'srcdoc', 'write'];

export default [
  js.configs.recommended,
  { rules: { eqeqeq: 'error', 'prefer-const': 'error', 'no-eval': 'error', 'no-new-func': 'error' } },
  {
    files: ['assets/**/*.js'],
    languageOptions: { globals: globals.browser },
    rules: {
      'max-lines-per-function': ['error', 90],
      'no-restricted-properties': ['error', ...HTML_SINKS.map((property) => ({ property, message: 'Build nodes with dom.js.' }))],
    },
  },
  // Tests also have callbacks that run in the page.
  { files: ['*.js'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
