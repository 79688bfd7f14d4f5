// Starts the module that this element's `data-module` names. The content security policy refuses a module that the
// page's markup imports, but trusts one that a trusted script adds ('strict-dynamic').

{
  const { imports } = JSON.parse(document.querySelector("[type=importmap]").textContent);
  const script = document.createElement("script");
  script.type = "module";
  script.src = imports[document.currentScript.dataset.module];
  document.body.append(script);
}
