FROM scratch
ADD root.tar /
ARG WORD
ENV PATH=/bin BUILT=$WORD
ENTRYPOINT ["/bin/probe"]
